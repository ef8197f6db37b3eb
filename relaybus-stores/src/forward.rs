//! States once how a store's `Operator` passes a call of `AdminStore` to the function that runs it.

/// Implements each method by passing `self` and the arguments to the function after `=`. The method `$answer` of `self`
/// boxes that function's future. Arguments may borrow for `'a`.
macro_rules! forward {
    ($answer:ident; $(fn $name:ident($($arg:ident: $type:ty),*) -> $output:ty = $run:path;)+) => {
        $(fn $name<'a>(&'a self, $($arg: $type),*) -> relaybus::store::operate::Answer<'a, $output> {
            self.$answer($run(self, $($arg),*))
        })+
    };
}
pub(crate) use forward;
