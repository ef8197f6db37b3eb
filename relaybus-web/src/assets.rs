//! The style sheet, the script and the icon. They are compiled in, with their hash in the name.

use std::sync::LazyLock;

use relaybus::store::stable_hash;

pub(crate) struct Asset {
    pub(crate) path: String,
    pub(crate) media: &'static str,
    pub(crate) text: &'static str,
}

pub(crate) static ASSETS: LazyLock<[Asset; 3]> = LazyLock::new(|| {
    // Idiomorph 0.8.0, whose licence lies beside it.
    let script = concat!(
        include_str!("../assets/idiomorph.min.js"),
        "\n",
        include_str!("../assets/live.js")
    );
    [
        (
            "css",
            "text/css; charset=utf-8",
            include_str!("../assets/style.css"),
        ),
        ("js", "text/javascript; charset=utf-8", script),
        ("svg", "image/svg+xml", include_str!("../assets/icon.svg")),
    ]
    .map(|(ending, media, text)| Asset {
        path: format!("/assets/{:016x}.{ending}", stable_hash(text)),
        media,
        text,
    })
});
