//! The parameters of the methods for mirrors.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

params! {
    growing:

    /// An image or a model that a mirror fetches before it is needed.
    pub struct MirrorWarmParams {
        /// An image like `registry.example/team/app:1.0`, or a model like `hf://team/model@main`.
        pub name: String,
        ..new()
        /// The name of the mirror. By default, it follows from `name`.
        pub mirror: Option<String>,
        /// The platforms of an image, like `linux/arm64`, or `all`. By default, Linux on the node's processor.
        pub platforms: Option<Vec<String>>,
        /// The patterns for the files of a model, like `*.json`. By default, all files.
        pub include: Option<Vec<String>>,
        /// Whether this node keeps it from eviction.
        pub pin: Option<bool>,
    }

    /// A pin that ends.
    pub struct MirrorUnpinParams {
        /// The image or the model.
        pub name: String,
        ..new()
    }
}
