//! Retrievals of the upper levels of a DAG.

use super::overlap::{add_tree, seller_and_buyer};
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn upper_levels_cost_only_their_blocks_and_the_rest_is_bought_later() {
    let (seller, buyer, bank) = seller_and_buyer().await;
    // The root links to the only block of `a` and to two nodes. The files `b` and `d/c` have their blocks below these.
    let (root, size) = add_tree(&seller, &[("a", MIB / 2), ("b", 3 * MIB), ("d/c", 2 * MIB)]);
    let cost = |size| price().cost_of(size).unwrap().get();
    let to_depth = |depth| move |request: &mut FetchRequest| request.depth = Some(depth);
    let top = buyer.fetch(root, to_depth(0)).await.unwrap();
    assert!(top.size < ByteCount::new(1000), "{}", top.size);
    assert_eq!(top.spent.get(), cost(top.size));

    let first = buyer.fetch(root, to_depth(1)).await.unwrap();
    assert!((MIB / 2..MIB / 2 + 2000).contains(&first.size.get()), "{}", first.size);
    let new = cost(first.size.saturating_sub(top.size));
    assert!((new..=new + 2).contains(&first.spent.get()), "{} instead of {new}", first.spent);
    assert!(!buyer.shared.store.get_ref(&root).unwrap().unwrap().complete);
    assert!(buyer.fetch(root, to_depth(1)).await.unwrap().provider.is_none(), "these blocks are stored");

    // The buyer can sell what it has, but offers nothing else.
    let other = Node::start(Setup { bank: Arc::clone(&bank), ..Setup::default() });
    let address = buyer.address().await;
    let from_buyer = |depth| {
        let peers = vec![address.clone()];
        move |request: &mut FetchRequest| (request.depth, request.peers) = (depth, peers)
    };
    assert_eq!(other.fetch(root, from_buyer(Some(1))).await.unwrap().size, first.size);
    let error = other.fetch(root, from_buyer(Some(2))).await.unwrap_err();
    assert!(matches!(error, FetchError::NotFound { .. }), "{error}");

    let rest = buyer.fetch(root, |_| ()).await.unwrap();
    let total = top.spent.get() + first.spent.get() + rest.spent.get();
    assert!((cost(size)..=cost(size) + 8).contains(&total), "{total} instead of {}", cost(size));
    assert!(buyer.has_all(&root));
}

#[tokio::test(flavor = "multi_thread")]
async fn content_without_deeper_blocks_is_complete() {
    let (seller, buyer, _bank) = seller_and_buyer().await;
    let (root, size) = add_tree(&seller, &[("a", 1000), ("d/b", 1000)]);
    let fetched = buyer.fetch(root, |request| request.depth = Some(2)).await.unwrap();
    assert_eq!(fetched.size, size);
    assert!(buyer.has_all(&root));
}
