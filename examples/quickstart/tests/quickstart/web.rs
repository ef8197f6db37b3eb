//! `--web`: the printed link leads to a dashboard with the quickstart's own dead letters.

use relaybus_servers::Process;
use reqwest::{Client, Url, redirect::Policy};

use sqlx::{Connection, SqliteConnection};

use super::Folder;

#[test]
fn the_printed_link_opens_a_dashboard_with_the_dead_letters() {
    let (folder, runtime) = (Folder::new("web"), tokio::runtime::Runtime::new().unwrap());
    let mut running = Process::start(folder.quickstart(&["--web"]), &folder.0).unwrap();
    let link: Url = running.wait_for_link().unwrap().parse().unwrap();
    let client = Client::builder()
        .no_proxy()
        .redirect(Policy::none())
        .build()
        .unwrap();
    let signed_in = runtime
        .block_on(async { client.get(link.clone()).send().await })
        .unwrap();
    let header = |name| signed_in.headers()[name].to_str().unwrap();
    let page = async || {
        let request = client
            .get(link.join(header("location")).unwrap())
            .header("cookie", header("set-cookie"));
        request.send().await.unwrap().text().await.unwrap()
    };
    running
        .wait_until(|| {
            runtime
                .block_on(page())
                .contains("<code>archive</code> has ")
        })
        .unwrap();
}

#[test]
fn the_import_continues_after_another_connection_has_held_the_write_lock() {
    let folder = Folder::new("web-locked");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let command = folder.quickstart(&["--web", "--store", "sqlite://quickstart.db"]);
    let mut running = Process::start(command, &folder.0).unwrap();
    running.wait_until(|| folder.rows("webhooks") > 0).unwrap();
    let url: String = format!("sqlite:{}", folder.0.join("quickstart.db").display());
    let mut other = runtime.block_on(SqliteConnection::connect(&url)).unwrap();
    let mut lock = || runtime.block_on(sqlx::query("BEGIN IMMEDIATE").execute(&mut other));
    running.wait_until(|| lock().is_ok()).unwrap();
    let has_waited = || {
        let output: String = running.output();
        let has_ended: bool = output.contains("trying again") || !running.is_running();
        has_ended.then_some(()).ok_or(output)
    };
    let wait = relaybus_servers::wait::Wait::at_most(std::time::Duration::from_secs(120));
    wait.blocking(has_waited).unwrap();
    let imported: u64 = folder.rows("webhooks");
    runtime.block_on(other.close()).unwrap();
    running
        .wait_until(|| folder.rows("webhooks") > imported)
        .unwrap();
}
