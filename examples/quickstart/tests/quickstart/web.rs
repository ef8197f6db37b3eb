//! `--web`: the printed link leads to a dashboard with the quickstart's own dead letters.

use relaybus_servers::Process;
use reqwest::{Client, Url, redirect::Policy};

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
