//! Statistics that add up over many runs.

/// Declares a struct of statistics, and implements `+=` for it.
///
/// Fields are added. A field that ends with `=> max` keeps the larger value, and one with `=> extend` keeps all samples.
#[doc(hidden)]
#[macro_export]
macro_rules! report {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident { $($(#[$doc:meta])* pub $field:ident: $type:ty $(=> $how:ident)?,)* }
    ) => {
        $(#[$attribute])*
        pub struct $name { $($(#[$doc])* pub $field: $type,)* }

        impl ::std::ops::AddAssign for $name {
            fn add_assign(&mut self, other: Self) {
                $($crate::report!(@add self.$field, other.$field $(, $how)?);)*
            }
        }
    };
    (@add $total:expr, $more:expr) => { $total += $more };
    (@add $total:expr, $more:expr, max) => { $total = $total.max($more) };
    (@add $total:expr, $more:expr, extend) => { $total.extend($more) };
}
