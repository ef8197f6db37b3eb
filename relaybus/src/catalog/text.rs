//! Text that is put together while constants are evaluated: what the compiler's
//! messages are made of.

/// The maximum length of a compile error, which is enough to list about twenty events without a handler.
pub(super) const MESSAGE: usize = 9216;

/// Fails the evaluation of a constant. The compiler shows the joined `parts`, at the outermost caller that is tracked.
#[track_caller]
#[allow(
    clippy::panic,
    reason = "evaluated in a const, the panic is the compiler's message"
)]
pub(super) const fn reject(mut parts: &[&str]) -> ! {
    let mut message = Text::<MESSAGE>::new();
    while let [part, rest @ ..] = parts {
        (message, parts) = (message.with(part), rest);
    }
    panic!("{}", message.as_str());
}

/// Text of at most `N` bytes; what is longer is cut.
pub(super) struct Text<const N: usize> {
    bytes: [u8; N],
    len: usize,
}

impl<const N: usize> Text<N> {
    pub(super) const fn new() -> Self {
        Self {
            bytes: [0; N],
            len: 0,
        }
    }

    /// The same with `more` at its end; when it does not fit, with nothing of it.
    pub(super) const fn with(mut self, more: &str) -> Self {
        let more = more.as_bytes();
        if more.len() > N - self.len {
            return self;
        }
        let free: &mut [u8] = self.bytes.split_at_mut(self.len).1;
        free.split_at_mut(more.len()).0.copy_from_slice(more);
        self.len += more.len();
        self
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn as_str(&self) -> &str {
        // Whole texts were added, so it is valid.
        match std::str::from_utf8(self.bytes.split_at(self.len).0) {
            Ok(text) => text,
            Err(_) => "",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_beyond_the_capacity_is_dropped() {
        const TEXT: Text<8> = Text::new().with("größe").with("x").with("y");
        assert_eq!((TEXT.as_str(), TEXT.len()), ("größex", 8));
    }
}
