//! The deny list.

use super::*;

/// Returns a gateway with an empty deny list.
fn state_with_deny_list(blocks: MemoryBlocks) -> (tempfile::TempDir, Arc<GatewayState>) {
    let dir = tempfile::tempdir().unwrap();
    let deny = dir.path().join("deny");
    std::fs::write(&deny, "").unwrap();
    let state = gateway_with(
        GatewaySettings { lists: ListSettings { deny: Some(deny), allow: None }, ..settings() },
        blocks,
    );
    state.lists.load().unwrap();
    (dir, state)
}

/// Replaces the deny list with one line.
fn deny(dir: &tempfile::TempDir, state: &GatewayState, line: &str) {
    std::fs::write(dir.path().join("deny"), line).unwrap();
    state.lists.load().unwrap();
}

#[tokio::test]
async fn denied_content_is_not_served_by_any_path() {
    let SampleContent { blocks, root, below, text: file, .. } = sample_content();
    let dir = tempfile::tempdir().unwrap();
    let list = dir.path().join("deny");
    let state = gateway_with(
        GatewaySettings { lists: ListSettings { deny: Some(list.clone()), allow: None }, ..settings() },
        blocks,
    );
    let deny = |line: String| {
        std::fs::write(&list, line).unwrap();
        state.lists.load().unwrap();
    };
    let status = async |path: &str| get(&state, "GET", &format!("/ipfs/{root}{path}"), &[]).await.0.as_u16();
    deny(String::new());
    assert_eq!(status("/sub/").await, 200);

    deny(below.clone());
    let (code, headers, _) = get(&state, "GET", &format!("/ipfs/{below}/"), &[]).await;
    assert_eq!((code.as_u16(), header_text(&headers, "cache-control").as_str()), (410, "max-age=300"));
    assert_eq!((status("/sub/b%20c.txt").await, status("/sub/").await, status("/").await), (410, 410, 200));

    deny(format!("{file} 451 https://court.example/1"));
    let (code, headers, _) = get(&state, "GET", &format!("/ipfs/{root}/a.txt"), &[]).await;
    assert_eq!(code, 451);
    assert_eq!(header_text(&headers, "link"), "<https://court.example/1>; rel=\"blocked-by\"");

    deny(format!("/ipfs/{below}/index.html"));
    assert_eq!(
        (status("/sub/").await, status("/sub/index.html").await, status("/sub/b%20c.txt").await),
        (410, 410, 200)
    );

    // The rule contains only the CID of the block, without a path.
    let (_, _, page) = {
        deny(String::new());
        get(&state, "GET", &format!("/ipfs/{root}/sub/index.html"), &[]).await
    };
    let page = Block::of(Codec::Raw, page.into()).cid().to_string();
    deny(page);
    assert_eq!((status("/sub/").await, status("/page.html").await), (410, 410));
}

#[tokio::test]
async fn archives_do_not_contain_denied_paths() {
    let SampleContent { blocks, root, below, .. } = sample_content();
    let (dir, state) = state_with_deny_list(blocks);
    let asked = async |path: &str| status(&state, &format!("/ipfs/{root}{path}")).await;
    for (line, top) in
        [(format!("/ipfs/{root}/sub/index.html"), 410), (format!("/ipfs/{below}/index.html 451"), 451)]
    {
        deny(&dir, &state, &line);
        for form in ["format=car", "format=tar"] {
            assert_eq!(asked(&format!("/sub?{form}")).await, top, "{line} {form}");
            assert_eq!(asked(&format!("/sub/b%20c.txt?{form}")).await, 200, "{line} {form}");
            assert_eq!(asked(&format!("/a.txt?{form}")).await, 200, "{line} {form}");
            // The archive is so small that the denied block is found before the head is sent.
            assert_eq!(asked(&format!("?{form}")).await, top, "{line} {form}");
        }
        for part in ["entity", "block"] {
            assert_eq!(asked(&format!("/sub?format=car&dag-scope={part}")).await, 200, "{line} {part}");
        }
    }
}

#[tokio::test]
async fn rules_apply_behind_links_of_several_segments() {
    let mut blocks = MemoryBlocks::new();
    let file = dag::raw(b"hello", &mut blocks);
    let below = dag::dir(&[("f", file), ("g", file)], &mut blocks);
    let json = format!("{{\"to\":[1,{{\"/\":\"{below}\"}}]}}");
    let value = dag::block(Codec::DagJson, json.as_bytes(), &mut blocks);
    let (dir, state) = state_with_deny_list(blocks);
    for line in [format!("/ipfs/{below}/f"), format!("/ipfs/{value}/to/1/f")] {
        deny(&dir, &state, &line);
        assert_eq!(status(&state, &format!("/ipfs/{value}/to/1/f")).await, 410, "{line}");
        assert_eq!(status(&state, &format!("/ipfs/{value}/to/1/g")).await, 200, "{line}");
    }
}

#[tokio::test]
async fn denied_content_is_not_served_from_the_cache() {
    let mut blocks = MemoryBlocks::new();
    let bytes = random_bytes(200_000, 1);
    let file = dag::file(&bytes, 100, &mut blocks);
    let page = dag::raw(b"<p>page", &mut blocks);
    let folder = dag::dir(&[("index.html", page), ("large", file)], &mut blocks);
    let data = pop_dag::BlockSource::block(&blocks, &file).unwrap().unwrap();
    let node = pop_dag::links(&file, &data).unwrap()[0];
    assert!(!pop_dag::is_leaf(&node), "the file has nodes below its root");
    let (dir, state) = state_with_deny_list(blocks);
    let large = format!("/ipfs/{folder}/large");
    let index = format!("/ipfs/{folder}/");
    let tag = format!("\"{folder}\"");
    for _ in 0..2 {
        deny(&dir, &state, "");
        // Twice, so that everything is cached.
        for _ in 0..2 {
            assert_eq!(get(&state, "GET", &large, &[]).await.2.len(), bytes.len());
            assert_eq!(status(&state, &index).await, 200);
        }
        deny(&dir, &state, &node.to_string());
        assert_eq!(status(&state, &large).await, 410);
        deny(&dir, &state, &page.to_string());
        for headers in [vec![], vec![("If-None-Match", tag.as_str())]] {
            assert_eq!(get(&state, "GET", &index, &headers).await.0, 410);
            assert_eq!(get(&state, "HEAD", &index, &headers).await.0, 410);
        }
        deny(&dir, &state, &folder.to_string());
        assert_eq!((status(&state, &large).await, status(&state, &index).await), (410, 410));
    }
}
