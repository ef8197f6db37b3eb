//! The JSON fields that `catalog` printed in earlier releases still exist.

#[path = "../../../../tests/releases/lists/mod.rs"]
mod lists;

use super::Schemas;

#[test]
fn the_catalog_check_keeps_the_json_fields_of_earlier_releases() {
    let schemas = Schemas::committed("releases");
    schemas.make_older();
    for entry in lists::read("cli-catalog-json.txt") {
        let arguments: Vec<&str> = entry.request.split(' ').skip(1).collect();
        entry.check_fields(&schemas.run(&arguments).stdout).unwrap();
    }
}
