//! Deploys and purges over HTTP.

use super::*;
use crate::testing::hosting::{self, HostingContent};

const TOKENS: &str = "upload:upload-upload-upload\n\
    ci: deploy-deploy-deploy  deploy=WWW.example deploy=b.example # two sites\n\
    purge-purge-purge-purge purge=www.example purge=*.b.example\n";

struct Setup {
    state: Arc<GatewayState>,
    content: Arc<HostingContent>,
    folder: tempfile::TempDir,
}

impl Setup {
    /// Starts a gateway with a zone, whose uploads can have 10 bytes each, and 15 in a day.
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("tokens");
        std::fs::write(&file, TOKENS).unwrap();
        let uploads = UploadSettings {
            token_file: file,
            max_size: ByteCount::new(10),
            quota: Some(ByteCount::new(15)),
        };
        let content = hosting::zone(async |_, _| Response::new(Body::from("zone")));
        let state = hosting::gateway(GatewaySettings { uploads: Some(uploads), ..settings() }, &content);
        Self { state: Arc::new(state), content, folder }
    }

    /// Sends a request with the token that repeats a word, and returns its status.
    async fn post(&self, path: &str, word: &str, body: impl Into<Body>) -> u16 {
        let token = format!("Bearer {}", vec![word; if word == "purge" { 4 } else { 3 }].join("-"));
        let host = if path == "/" { "localhost" } else { "www.example" };
        let headers = [
            ("host", host),
            ("authorization", &token),
            ("content-type", "application/x-www-form-urlencoded"),
        ];
        let request = request("POST", path, &headers).map(|_| body.into());
        handle(Arc::clone(&self.state), request, Peer::at(Ipv4Addr::LOCALHOST)).await.status().as_u16()
    }

    fn commands(&self) -> Vec<String> {
        self.content.commands.lock().unwrap().clone()
    }
}

#[tokio::test]
async fn a_token_allows_only_what_it_was_granted() {
    let setup = Setup::new();
    for (path, token, expected) in [
        ("/.pop/deploy/www.example", "deploy", 200),
        ("/.pop/deploy/B.example?no-fallback", "deploy", 200),
        ("/.pop/deploy/www.example?no-falback", "deploy", 400),
        ("/.pop/deploy/", "deploy", 400),
        ("/.pop/deploy/c.example", "deploy", 403),
        ("/.pop/deploy/www.example", "purge", 403),
        ("/.pop/deploy/www.example", "upload", 403),
        ("/.pop/deploy/www.example", "unknown", 401),
        ("/.pop/purge/www.example?all", "purge", 200),
        ("/.pop/purge/*.b.example?all", "purge", 200),
        ("/.pop/purge/a.b.example?all", "purge", 403),
        ("/.pop/purge/b.example?all", "purge", 403),
        ("/.pop/purge/www.example?all", "deploy", 403),
        ("/.pop/purge/www.example?all", "upload", 403),
        ("/", "deploy", 403),
        ("/", "purge", 403),
    ] {
        assert_eq!(setup.post(path, token, "tar").await, expected, "{path} {token}");
    }
    assert_eq!(
        setup.commands(),
        ["www.example false tar", "b.example true tar", "www.example [All]", "*.b.example [All]"]
    );
    std::fs::write(setup.folder.path().join("tokens"), "").unwrap();
    assert_eq!(setup.post("/.pop/deploy/www.example", "deploy", "tar").await, 401);
}

#[tokio::test]
async fn local_programs_need_a_token_too() {
    let state = gateway(MemoryBlocks::new());
    for (method, path, status) in [("PUT", "/.pop/deploy/www.example", 403), ("POST", "/", 405)] {
        let (found, _, body) = get(&state, method, path, &[]).await;
        assert_eq!(found, status);
        assert!(String::from_utf8_lossy(&body).contains("set upload_token_file"), "{method}");
    }
}

#[tokio::test]
async fn a_deploy_has_the_limits_of_an_upload() {
    let (setup, path) = (Setup::new(), "/.pop/deploy/www.example");
    let cut = futures::stream::iter([Ok("tar"), Err(std::io::Error::other("reset"))]);
    assert_eq!(setup.post(path, "deploy", Body::from_stream(cut)).await, 400);
    assert_eq!(setup.post(path, "deploy", "eleven long").await, 413);
    assert_eq!(setup.post(path, "deploy", vec![0xff; 10]).await, 400);
    assert_eq!(setup.post(path, "deploy", "0123456789").await, 200);
    assert_eq!(setup.post(path, "deploy", "0123456789").await, 429);
    assert_eq!(setup.commands(), ["www.example false 0123456789"]);
}

#[tokio::test]
async fn a_purge_adds_its_form_to_its_query_and_ignores_the_body_of_a_webhook() {
    let setup = Setup::new();
    for (body, status) in [("path=/b", 200), ("{\"event\": 1}", 200), ("path=b", 400)] {
        assert_eq!(setup.post("/.pop/purge/www.example?path=/a", "purge", body).await, status, "{body}");
    }
    assert_eq!(setup.commands(), [r#"www.example [Path("/a"), Path("/b")]"#, r#"www.example [Path("/a")]"#]);
}

#[tokio::test]
async fn a_purge_names_its_scopes_in_the_query_or_in_a_form() {
    let setup = Setup::new();
    let purge =
        async |query: &str| setup.post(&format!("/.pop/purge/www.example?{query}"), "purge", "").await;
    for query in ["", "path=a.js", "path=/a%20b", "prefix=", "group=", "all=false", "path=/a&all", "paht=/a"]
    {
        assert_eq!(purge(query).await, 400, "{query}");
    }
    for query in ["path=/a%2520b?v=1", "prefix=/img/&group=a+b"] {
        assert_eq!(purge(query).await, 200, "{query}");
    }
    for (form, status) in [("path=/a&path=/b\n", 200), ("path=/a&path=b", 400), ("/a\n/b", 400)] {
        assert_eq!(setup.post("/.pop/purge/www.example", "purge", form).await, status, "{form}");
    }
    let expected = [r#"Path("/a%20b?v=1")"#, r#"Prefix("/img/"), Group("a b")"#, r#"Path("/a"), Path("/b")"#];
    assert_eq!(setup.commands(), expected.map(|scopes| format!("www.example [{scopes}]")));
}
