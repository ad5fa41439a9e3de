//! Hits that the gateway may send again by itself.

use pop_gateway::hosts::ReusableResponse;

use super::*;

async fn reusable(node: &Node, target: &str) -> Option<ReusableResponse> {
    node.begin(target, "").await.unwrap().extensions_mut().remove()
}

#[tokio::test]
async fn only_plain_hits_with_variants_that_the_gateway_knows_are_reusable() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let cases =
        [("vary: accept-encoding, origin", true), ("vary: cookie", false), ("vary: accept-language", false)];
    for (count, (vary, expected)) in (1..).zip(cases) {
        let target = format!("/{count}");
        node.fill(&origin, &target, &format!("{FRESH} | {vary}"), vary).await;
        node.wait_for_bodies(count).await;
        assert_eq!(reusable(&node, &target).await.is_some(), expected, "{vary}");
    }
}

#[tokio::test]
async fn a_purge_or_a_newer_response_ends_the_reuse() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let purges = [PurgeScope::Path("/x".into()), PurgeScope::Prefix("/".into()), PurgeScope::All];
    for purge in purges.into_iter().map(Some).chain([None]) {
        node.fill(&origin, "/x", FRESH, "one").await;
        node.wait_for_bodies(1).await;
        // The commit changes the entry once more, just after its ref has appeared.
        let hit = soon(async {
            loop {
                let hit = reusable(&node, "/x").await.unwrap();
                if hit.entry.age_if_current().is_some() {
                    break hit;
                }
            }
        })
        .await;
        match purge {
            Some(purge) => node.purge(purge).await,
            None => {
                let request = node.begin("/x", "trusted: 1 | cache-control: no-cache");
                origin.answer(200, FRESH, "two").await;
                finish(request).await;
            }
        }
        assert_eq!((hit.size.get(), hit.entry.age_if_current()), (3, None));
    }
}
