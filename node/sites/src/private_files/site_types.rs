//! The types of the files of which a site consists. Any other text is a source or a setting, whatever its language is.

use pop_api_error::Result;

use crate::files::file_tree::{extension, split};
use crate::private_files::copies::{compressed_original, originals};
use crate::private_files::first_bytes;
use crate::private_files::patterns::{DATA, SCRIPTS, fits};
use crate::private_files::source::SourceFiles;

/// The extensions of the files that need no answer even in a project: pages, styles, pictures and fonts.
const PAGE_TYPES: [&str; 15] = [
    "html", "htm", "css", "png", "jpg", "jpeg", "gif", "svg", "webp", "avif", "ico", "woff", "woff2", "ttf",
    "otf",
];
/// The further extensions of the texts in a site, by their use. A test keeps the manual equal to them.
#[rustfmt::skip]
pub(crate) const TEXT_TYPES: [(&str, &[&str]); 4] = [
    ("browsers", &[
        "js", "mjs", "cjs", "map", "wasm", "json", "webmanifest", "xhtml", "xml", "xsl", "xslt", "rss", "atom", "rsc", "symbols",
        "vtt", "srt", "m3u", "m3u8", "mpd", "gltf", "obj", "mtl", "glsl", "wgsl", "vert", "frag", "data",
    ]),
    ("documents", &[
        "txt", "md", "markdown", "rst", "pdf", "ps", "eps", "rtf", "tex", "bib", "ipynb", "ics", "vcf", "opml", "po", "inv", "license",
        "devhelp", "devhelp2", "debian",
    ]),
    ("data", &["csv", "tsv", "jsonld", "geojson", "topojson", "gpx", "kml", "rdf", "ttl", "xsd", "dtd", "bin"]),
    ("downloads", &[
        "asc", "sig", "minisig", "pub", "pem", "crt", "md5", "sha1", "sha256", "sha512", "sha256sum", "pom", "module", "metadata",
        "dsc", "changes", "buildinfo", "list", "sources", "repo", "img", "iso",
    ]),
];
/// The names of further texts, as patterns of the table. One without a dot fits only a name without a dot.
#[rustfmt::skip]
pub(crate) const TEXT_NAMES: &[&str] = &[
    "_headers", "_redirects", "_publish", "cname", "readme", "license*", "licence*", "copying", "copyright", "notice*", "authors",
    "changelog", "changes", "version", "*sums", "element-list", "package-list", "additional_license_info", "assembly_exception",
    "release", "inrelease", "packages", "sources", "contents-*", "translation-*", "install.sh", "install.ps1", "openapi*.DATA",
    "swagger*.DATA", "index.yaml", "pkgdown.yml", "latest", "latest*.yml",
];
/// The names of notes and logs, as patterns of the table. They stray into sites, and so mark no project.
pub(crate) const STRAY_NAMES: &[&str] = &["notes", "todo", "*.org", "*.adoc", "*.log", "*.ai", "desktop.ini"];
/// The names of sources and settings, as patterns of the table. They decide for a file that is left out, whose bytes are unknown.
#[rustfmt::skip]
pub(crate) const SOURCE_NAMES: &[&str] = &[
    "*.JS", "*.DATA", "*.ini", "*.cfg", "*.conf", "*.config", "*.properties", "makefile", "rakefile", "caddyfile", "*.c", "*.cc", "*.cpp",
    "*.cfm", "*.clj", "*.cr", "*.d", "*.dart", "*.erl", "*.ex", "*.exs", "*.fs", "*.gleam", "*.groovy", "*.hs", "*.jl", "*.kt", "*.kts",
    "*.lisp", "*.lua", "*.ml", "*.nim", "*.pas", "*.pm", "*.ps1", "*.raku", "*.rkt", "*.ru", "*.scala", "*.scm", "*.swift", "*.tcl", "*.v",
    "*.vb", "*.wsgi", "*.zig", "*.ashx", "*.coffee", "*.cshtml", "*.fcgi", "*.php5", "*.psgi",
];
/// The folders in which a protocol gives the files their names.
pub(crate) const PROTOCOL_FOLDERS: [&str; 2] = [".well-known/", "by-hash/"];
/// The beginnings of pages, feeds and JSON, which some sites have under names without an extension.
pub(crate) const BEGINNINGS: [&str; 4] = ["<", "{\"", "{}", "[{"];
/// The extensions, beside those of scripts and data, that show text in a compressed file which is not unpacked.
const SETTINGS: [&str; 7] = ["cfg", "cnf", "conf", "config", "ini", "log", "properties"];
/// The beginnings of the public keys and signatures of PGP, which downloads have under many names.
const PGP_BEGINNINGS: [&str; 2] = [first_bytes::PGP_PUBLIC_KEY, "-----BEGIN PGP SIGNATURE-----"];

/// Returns whether a file is a page, a style, a picture or a font.
pub(crate) fn is_page_type(path: &str) -> bool {
    PAGE_TYPES.iter().any(|known| extension(path).eq_ignore_ascii_case(known))
}

/// Returns whether sites have files with this name, or with that of its original.
pub(crate) fn has_site_name(path: &str) -> bool {
    let is_known = |name: &str| {
        is_page_type(name)
            || TEXT_TYPES.iter().any(|(_, types)| types.contains(&extension(name)))
            || TEXT_NAMES.iter().any(|known| known.contains('.') == name.contains('.') && fits(known, name))
    };
    let name = split(path).1.to_ascii_lowercase();
    // A hidden file is in a deploy only if a pattern asks for it.
    name.starts_with('.')
        || is_known(&name)
        || originals(&name).any(|original| is_known(&original))
        || path.split_inclusive('/').any(|folder| PROTOCOL_FOLDERS.contains(&folder))
}

/// Returns whether a file, or its original, has one of [`STRAY_NAMES`].
pub(crate) fn is_stray(path: &str) -> bool {
    has_name(STRAY_NAMES, path)
}

/// Returns whether a file, or its original, has one of [`SOURCE_NAMES`] and none of [`STRAY_NAMES`].
pub(crate) fn has_source_name(path: &str) -> bool {
    has_name(SOURCE_NAMES, path) && !is_stray(path)
}

fn has_name(patterns: &[&str], path: &str) -> bool {
    let is_known = |name: &str| patterns.iter().any(|known| fits(known, name));
    let name = split(path).1.to_ascii_lowercase();
    is_known(&name) || originals(&name).any(|original| is_known(&original))
}

/// Returns whether a file without the name of a site's file is a text that no site needs, or can be a compressed copy of one. Blocks the thread.
pub(crate) fn is_other_text(path: &str, files: &dyn SourceFiles) -> Result<bool> {
    if let Some(original) = compressed_original(path) {
        // An original that exists decides for its copies. The name of a program can end with its version.
        let can_be_text = extension(&original).starts_with(char::is_alphabetic) && !files.has(&original);
        if !can_be_text || !first_bytes::is_gzip(path) {
            let mut known = SETTINGS.iter().chain(&DATA).chain(&SCRIPTS);
            return Ok(can_be_text && known.any(|own| extension(&original).eq_ignore_ascii_case(own)));
        }
    }
    let Some(text) = first_bytes::text(path, files)? else { return Ok(false) };
    let start: String = text.chars().filter(|c| !c.is_whitespace() && *c != '\u{feff}').take(2).collect();
    let is_page_or_data =
        extension(path).is_empty() && BEGINNINGS.iter().any(|known| start.starts_with(known));
    let is_pgp = PGP_BEGINNINGS.iter().any(|known| text.starts_with(known));
    Ok(!start.is_empty() && !is_page_or_data && !is_pgp)
}
