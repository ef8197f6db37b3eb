//! This library is empty. The test cases are in `tests`.
