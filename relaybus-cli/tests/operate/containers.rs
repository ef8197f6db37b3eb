//! The CLI in a container, in which a SQLite file is mounted without its folder.

use relaybus_servers::{Folder, with_bind_mount};

#[test]
fn a_file_that_is_mounted_alone_is_rejected() {
    let folder = Folder::new("mounted").unwrap();
    let file = folder.path().join("bus.db");
    std::fs::write(&file, "").unwrap();
    for command in ["setup", "status"] {
        let Some(mut container) = with_bind_mount(&file, &file) else {
            return println!("no file can be mounted here: nothing was tested");
        };
        container.args([env!("CARGO_BIN_EXE_relaybus"), command, "--store"]);
        let output = container.arg(&file).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains("mount the folder instead"),
            "{output:?}"
        );
    }
}
