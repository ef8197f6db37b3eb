//! The parts that pages are made of.

pub(crate) mod charts;
pub(crate) mod frame;
pub(crate) mod icons;
pub(crate) mod parts;
pub(crate) mod payload;
pub(crate) mod tables;

pub(crate) fn is_empty(html: &maud::Html) -> bool {
    html.clone().into_string().is_empty()
}
