//! The credentials and the region in the files of the AWS command line, for nodes without environment variables.

use std::collections::HashMap;
use std::env;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The maximum size of each file, enough for thousands of profiles.
const MAX_FILE: u64 = 4 << 20;

/// The settings of a profile, by their lower-case names.
pub(crate) type Profile = HashMap<String, String>;

/// Reads the profile that `AWS_PROFILE` names from the files of the AWS command line. Missing files are ignored,
/// and other faults are logged, because the credentials can also come from elsewhere.
pub(crate) fn read() -> Profile {
    let name = env::var("AWS_PROFILE").unwrap_or_else(|_| "default".to_owned());
    let mut profile = Profile::new();
    for (variable, file) in [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")] {
        let path = env::var_os(variable).map(PathBuf::from);
        let path = path.or_else(|| Some(Path::new(&env::var_os("HOME")?).join(".aws").join(file)));
        let Some(path) = path else { continue };
        match pop_text::open(&path, MAX_FILE).and_then(pop_text::read_text) {
            Ok(text) => profile.extend(parse(&path, &text, &name)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(file = %path.display(), %error, "cannot read the AWS profiles"),
        }
    }
    if profile.is_empty() && env::var_os("AWS_PROFILE").is_some() {
        tracing::warn!(name, "the profile that AWS_PROFILE names is missing or empty");
    }
    profile
}

/// Returns the settings in the section `[name]` or `[profile name]` of the configuration file at `path`.
fn parse(path: &Path, text: &str, name: &str) -> Profile {
    let (mut profile, mut is_selected) = (Profile::new(), false);
    for line in pop_text::lines(text) {
        let content = line.content();
        if let Some(section) = content.strip_prefix('[').and_then(|rest| rest.split(']').next()) {
            let section = pop_text::trim(section);
            is_selected = section.strip_prefix("profile ").map_or(section, pop_text::trim) == name;
        } else if is_selected && !content.is_empty() && !content.starts_with(';') {
            let Some((key, value)) = content.split_once('=') else {
                tracing::warn!(file = %path.display(), line = line.number(), "a line of the AWS profile is ignored: it has no =");
                continue;
            };
            let value = value.split(" ;").next().unwrap_or_default();
            profile.insert(pop_text::trim(key).to_lowercase(), pop_text::trim(value).to_owned());
        }
    }
    profile
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, name: &str) -> Profile {
        super::parse(Path::new("config"), text, name)
    }

    #[test]
    fn comments_and_stray_spaces_are_not_part_of_values() {
        let text =
            "\u{feff}[default] # mine\n; region = b\nregion\u{a0}= a\u{200b} # near\nkey = c#d ; old\n";
        let expected =
            [("region", "a"), ("key", "c#d")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(parse(text, "default"), expected.into());
    }

    #[test]
    fn only_the_selected_profile_is_read() {
        let text = "[default]\nregion = a\n\n[profile cdn]\n# region = b\nregion=c\naws_access_key_id = d=e\n[x]\nregion=f";
        assert_eq!(parse(text, "default"), [("region".to_owned(), "a".to_owned())].into());
        let cdn = parse(text, "cdn");
        assert_eq!((cdn["region"].as_str(), cdn["aws_access_key_id"].as_str()), ("c", "d=e"));
        assert!(parse(text, "y").is_empty());
    }
}
