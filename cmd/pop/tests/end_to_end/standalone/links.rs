//! Links for browsers, in the local network and through a cluster.

use std::io::Read;

use pop_testkit::http::{self, HttpResponse};

use super::*;
use crate::members::join;

/// Shares a folder with a link, and returns its host and its path.
fn share_folder(user: &Node) -> (Running, String, String) {
    fs::create_dir_all(user.file("trip/写真")).unwrap();
    fs::write(user.file("trip/写真/film"), random_bytes(3 * MIB, 1)).unwrap();
    fs::write(user.file("trip/<b>.html"), "<script>").unwrap();
    fs::set_permissions(user.file("trip/写真/film"), Permissions::from_mode(0o750)).unwrap();
    fs::write(user.file("outside"), "secret").unwrap();
    std::os::unix::fs::symlink("../outside", user.file("trip/link")).unwrap();
    let share = Running::start(&mut pop(user, &["share", "--link", "--once", "--preserve", "trip"]));
    let link: url::Url = share.line(|line| line.starts_with("http")).parse().unwrap();
    (share, link.authority().to_owned(), link.path().to_owned())
}

/// Uses a link until its zip has ended the share.
fn use_link(user: &Node, share: &mut Running, get: impl Fn(&str, &str) -> HttpResponse) {
    let (page, film) = (get("", "").text(), random_bytes(3 * MIB, 1));
    assert!(page.contains("&lt;b&gt;.html") && page.contains("写真") && !page.contains("<b>"), "{page}");
    assert!(get("%3Cb%3E.html", "").head.header("content-disposition").unwrap().starts_with("attachment"));
    let policy = get("", "").head.header("content-security-policy").unwrap().to_owned();
    assert!(policy.starts_with("sandbox") && !policy.contains("script"), "{policy}");
    let part = get("%E5%86%99%E7%9C%9F/film", "range: bytes=1048570-1048579\r\n");
    assert_eq!((part.head.status, &part.body[..]), (206, &film[1_048_570..1_048_580]));
    for path in ["link", "../outside", "%2e%2e/outside", "..%2foutside", "../ipfs/bafkqaaa"] {
        assert_eq!(get(path, "").head.status, 404, "{path}");
    }
    fs::write(user.file("trip/写真/film"), &film[..2 * MIB]).unwrap();
    let cut = get("?zip", "");
    assert!(!cut.is_complete && zip::ZipArchive::new(std::io::Cursor::new(cut.body)).is_err());
    fs::write(user.file("trip/写真/film"), &film).unwrap();
    let mut archive = zip::ZipArchive::new(std::io::Cursor::new(get("?zip", "").expect_ok())).unwrap();
    let mut unpacked = Vec::new();
    archive.by_name("trip/写真/film").unwrap().read_to_end(&mut unpacked).unwrap();
    assert!(unpacked == film && archive.len() == 4);
    assert_eq!(archive.by_name("trip/写真/film").unwrap().unix_mode(), Some(0o100_750));
    assert_eq!(get("", "").head.status, 200, "the link stays for a second attempt");
    assert_eq!(share.wait(), Some(0), "{}", share.text());
}

#[test]
fn a_link_serves_only_its_folder_and_says_that_it_is_not_encrypted() {
    let user = Node::new(&[]).unwrap();
    let (mut share, host, path) = share_folder(&user);
    assert!(
        share.text().contains("not encrypted")
            && http::get(&host, &path).unwrap().text().contains("not encrypted")
    );
    assert_eq!(http::get(&host, &path[..32]).unwrap().head.status, 404);
    use_link(&user, &mut share, |rest, headers| {
        http::send(&host, &format!("{path}{rest}"), headers).unwrap().read_response().unwrap()
    });
}

#[test]
fn a_server_forwards_the_link_of_a_member_and_keeps_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let [chain, key, log] =
        ["chain", "key", "log"].map(|name| folder.path().join(name).display().to_string());
    let certified = rcgen::generate_simple_self_signed(["eu.example".to_owned()]).unwrap();
    fs::write(&chain, certified.cert.pem()).unwrap();
    fs::write(&key, certified.signing_key.serialize_pem()).unwrap();
    let mut flags =
        vec!["--gateway-listen", "127.0.0.1:0", "--tls-listen", "127.0.0.1:0", "--access-log", &log];
    flags.extend(["--tls-cert-file", &chain, "--tls-key-file", &key]);
    let mut server = Node::start(&flags).unwrap();
    let (home, gateway) = (join(&server, "home", &[]), server.gateway().unwrap());
    let (mut share, host, path) = share_folder(&home);
    assert!(host.starts_with("eu.example:") && share.text().contains("https://"), "{}", share.text());
    use_link(&home, &mut share, |rest, headers| {
        http::send(gateway, &format!("{path}{rest}"), headers).unwrap().read_response().unwrap()
    });
    assert_eq!(http::get(gateway, &path).unwrap().head.status, 404);
    assert_eq!([&server, &home].map(|node| node.call(&["store"]).unwrap()["used"].clone()), [0, 0]);
    let referer = format!("Referer: https://{host}{path}\r\n");
    http::send(gateway, &path.replace("/link/", "//link/"), &referer).unwrap().read_response().unwrap();
    server.stop().unwrap();
    let secret = path.rsplit('/').nth(1).unwrap();
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("/.pop/link/") && !log.contains(secret), "{log}");
}
