//! The macros that declare parameters and results.
//!
//! New structs belong in a block that begins with `growing:`:
//!
//! ```text
//! params! {
//!     growing:
//!
//!     /// An earlier version that is removed.
//!     pub struct SiteVersionParams {
//!         /// The host name of the site.
//!         pub site: String,
//!         ..new()
//!         /// Whether its files stay.
//!         pub keep_files: Option<bool>,
//!     }
//! }
//! ```
//!
//! Such a struct is `#[non_exhaustive]`. Other crates build it with the function after the two dots, and then assign fields:
//! `new` takes the fields above the dots, and `default` needs `#[derive(Default)]`.
//!
//! After a release, fields are added only below the dots. Each is an `Option` that is absent from the JSON while it is `None`.
//! So an older daemon accepts every call that does not set it, and rejects the others instead of ignoring a part of them. An
//! older client ignores it in a result, and a newer client reads `None` from an older daemon.
//!
//! An older client cannot read a new variant of an enum in a result, even if the enum is `#[non_exhaustive]`.

/// Declares parameter objects. Unknown members are rejected, so that typos are not ignored.
macro_rules! params {
    (growing: $($structs:tt)*) => { growing! { params $($structs)* } };
    ($($item:item)*) => { $(
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        $item
    )* };
}

/// Declares results. Unknown members are ignored, so that a client can read the results of a newer daemon.
macro_rules! results {
    (growing: $($structs:tt)*) => { growing! { results $($structs)* } };
    ($($item:item)*) => { $(
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
        $item
    )* };
}

/// Declares structs that can grow, with the macro `params` or `results`.
macro_rules! growing {
    (@new $name:ident { $($field:ident: $type:ty,)* } $($optional:ident)*) => {
        impl $name {
            /// Creates a value without its optional members.
            pub const fn new($($field: $type),*) -> Self {
                Self { $($field,)* $($optional: None,)* }
            }
        }
    };
    (@default $name:ident { $($field:ident: $type:ty,)* } $($optional:ident)*) => {
        // Fails to compile without a default, or if an added field is not optional.
        const _: fn() -> $name = || $name { $($field: $name::default().$field,)* $($optional: None,)* };
    };
    ($declare:ident $(
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $( $(#[$field_attribute:meta])* pub $field:ident: $type:ty, )*
            ..$constructor:ident()
            $( $(#[$optional_attribute:meta])* pub $optional:ident: $optional_type:ty, )*
        }
    )*) => { $(
        $declare! {
            $(#[$attribute])*
            #[non_exhaustive]
            pub struct $name {
                $( $(#[$field_attribute])* pub $field: $type, )*
                $(
                    $(#[$optional_attribute])*
                    #[serde(default, skip_serializing_if = "Option::is_none")]
                    pub $optional: $optional_type,
                )*
            }
        }
        growing! { @$constructor $name { $($field: $type,)* } $($optional)* }
    )* };
}

#[cfg(test)]
#[expect(unreachable_pub, reason = "the macros declare public structs")]
mod tests {
    use schemars::JsonSchema;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    params! {
        growing:
        pub struct OlderParams { pub site: String, ..new() }
        pub struct NewerParams { pub site: String, ..new() pub force: Option<bool>, }
    }

    results! {
        growing:
        #[derive(Default)]
        pub struct OlderResult { pub files: u64, ..default() }
        #[derive(Default)]
        pub struct NewerResult { pub files: u64, ..default() pub bytes: Option<u64>, }
    }

    /// Returns what a program of another version reads from `value`.
    fn send<T: DeserializeOwned>(value: &impl Serialize) -> Result<T, String> {
        serde_json::from_str(&serde_json::to_string(value).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn calls_without_an_added_parameter_pass_between_versions() {
        let older = OlderParams::new("a.example".to_owned());
        let newer = NewerParams::new("a.example".to_owned());
        assert_eq!(send(&older), Ok(newer.clone()));
        assert_eq!(send(&newer), Ok(older));
    }

    #[test]
    fn only_a_newer_daemon_accepts_an_added_parameter() {
        let mut params = NewerParams::new("a.example".to_owned());
        params.force = Some(true);
        assert_eq!(send(&params), Ok(params.clone()));
        assert!(send::<OlderParams>(&params).unwrap_err().starts_with("unknown field `force`"));
    }

    #[test]
    fn results_with_an_added_member_pass_between_versions() {
        let older = OlderResult { files: 2 };
        assert_eq!(send(&older), Ok(NewerResult { files: 2, bytes: None }));
        assert_eq!(send(&NewerResult { files: 2, bytes: Some(9) }), Ok(older));
    }
}
