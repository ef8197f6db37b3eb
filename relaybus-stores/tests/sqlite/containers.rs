//! A database file that is mounted without its folder, so that its write-ahead log would end with the container.

use std::path::Path;

use relaybus_servers::with_bind_mount;

use crate::kit::Fixture;
use crate::processes::{FILE, ROLE, answer_of};

/// Mounts `source` at `target`, and returns the result of a process that stores events in `file`.
fn publish(source: &Path, target: &Path, file: &Path) -> Option<String> {
    let mut command = with_bind_mount(source, target)?;
    command.arg(std::env::current_exe().unwrap());
    command.args(["--exact", "processes::a_process", "--nocapture"]);
    command.env(ROLE, "setup").env(FILE, file);
    Some(answer_of(&command.output().unwrap()))
}

#[tokio::test]
async fn a_file_that_is_mounted_alone_is_rejected_and_one_in_a_mounted_folder_opens() {
    let (host, container) = (Fixture::new().await, tempfile::tempdir().unwrap());
    let inside = container.path().join(r"my data\040");
    let (target, link) = (inside.join("bus.db"), container.path().join("link.db"));
    std::fs::create_dir(&inside).unwrap();
    std::fs::write(&target, "").unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();

    let Some(alone) = publish(host.store.path(), &target, &link) else {
        return println!("no file can be mounted here: nothing was tested");
    };
    assert!(alone.ends_with("mount the folder instead"), "{alone}");
    assert_eq!(publish(host.folder.path(), &inside, &link).unwrap(), "done");
}
