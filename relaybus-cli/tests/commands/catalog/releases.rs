//! The JSON fields that `catalog` printed in earlier releases still exist.

#[path = "../../../../tests/releases/lists.rs"]
mod lists;

use super::Schemas;

#[test]
fn a_check_prints_every_released_json_field() {
    let schemas = Schemas::committed("releases");
    schemas.make_older();
    for entry in lists::of_each_release("cli-catalog-json.txt")
        .iter()
        .flatten()
    {
        let arguments: Vec<&str> = entry.request.split(' ').skip(1).collect();
        entry.check_fields(&schemas.run(&arguments).stdout).unwrap();
    }
}
