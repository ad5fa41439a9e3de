//! Deals between nodes that share one cache. Retrievals for other members are tested in `web/retrieval/tests/cluster.rs`.

mod links;
mod streams;
mod versions;

use super::*;

/// Returns a request of a member that needs stored content.
fn member_request(root: Cid) -> ClientMessage {
    ClientMessage::Open(Box::new(DealRequest {
        deal: DealId::new([1; 16]),
        grant: Grant::Member { retrieve: None, audience: Audience::Members },
        root,
        scope: Scope::all(),
        held: HeldBlocks::default(),
        payer: None,
        credit: limit::CREDIT_WINDOW,
    }))
}

/// Sends a request, and returns the answer if there is one.
async fn ask(client: &Node, provider: &Node, protocol: &str, root: Cid) -> Option<ProviderMessage> {
    client.join(provider).await;
    let stream = within(client.shared.net.open_stream(provider.id(), protocol)).await.ok()?;
    within(crate::shared::request(stream, &member_request(root), DEADLINE)).await.ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_members_get_content_for_free() {
    let bank = Arc::default();
    let provider = Node::start(Setup::member(0, price(), &bank));
    let (root, _) = provider.add_file(MIB, 1);
    let member = Node::start(Setup::member(1, price(), &bank));
    assert!(matches!(
        ask(&member, &provider, member::CONTENT, root).await,
        Some(ProviderMessage::Accept { .. })
    ));
    // A node with the same list, but without a key from the seed.
    let stranger = Node::start(Setup { key: None, ..Setup::member(2, price(), &bank) });
    assert!(ask(&stranger, &provider, member::CONTENT, root).await.is_none());
    let answer = ask(&stranger, &provider, TRANSFER, root).await;
    assert!(matches!(answer, Some(ProviderMessage::Refused { code: RefusalCode::Token, .. })));
    // A node without a cluster has no members.
    let alone = Node::start(Setup::at(price(), &bank));
    let (root, _) = alone.add_file(MIB, 1);
    assert!(ask(&member, &alone, member::CONTENT, root).await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_what_a_member_sells_is_published_only_with_a_price() {
    let bank = Arc::default();
    let seller = Node::start(Setup::member(0, price(), &bank));
    let holder = Node::start(Setup::member(1, PricePerByte::FREE, &bank));
    holder.join(&seller).await;
    let (root, _) = seller.add_file(1000, 1);
    seller.shared.store.publish_while_pinned(&root).unwrap();
    holder.shared.store.share_cache(false);
    holder.add_file(1000, 1);
    for floor in [PricePerByte::FREE, price()] {
        holder.trade.prices().set_floor(&root, floor, None).unwrap();
        within(crate::replication::audience::follow(&holder.trade.replication, seller.id(), root)).await;
        assert_eq!(holder.shared.store.is_published(&root), !floor.is_free());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stops_still_sends_stored_content_to_members() {
    let bank = Arc::default();
    let provider = Node::start(Setup::member(0, price(), &bank));
    let (root, _) = provider.add_file(MIB, 1);
    provider.shared.draining.cancel();
    let member = Node::start(Setup::member(1, price(), &bank));
    assert!(matches!(
        ask(&member, &provider, member::CONTENT, root).await,
        Some(ProviderMessage::Accept { .. })
    ));
    let stranger = Node::start(Setup { key: None, ..Setup::member(2, price(), &bank) });
    assert!(matches!(ask(&stranger, &provider, TRANSFER, root).await, Some(ProviderMessage::Refused { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_are_connected_over_quic_fetch_over_tcp() {
    let both: fn(&mut NetConfig) =
        |config| config.listen.push("/ip4/127.0.0.1/udp/0/quic-v1".parse().unwrap());
    let start =
        |ordinal| Node::start(Setup { network: both, ..Setup::member(ordinal, price(), &Arc::default()) });
    let (provider, member) = (start(0), start(1));
    let addresses = within(provider.shared.net.listeners()).await.unwrap();
    let quic = addresses.into_iter().find(|address| address.to_string().contains("quic")).unwrap();
    member.join_at(&provider, quic).await;
    // On a busy machine, the connection can take longer than the first transfer waits for it.
    within(async {
        for seed in (1..).step_by(2) {
            let request = request(provider.add_file(1000, seed).0);
            let job = pop_content::retrieval::RetrievalJob::new(
                request,
                pop_content::retrieval::SourceChoice::WithoutPeers,
            );
            let retrieved = member.trade.retriever().retrieve(job).await;
            if retrieved
                .is_ok_and(|retrieved| retrieved.fetched.transport == Some(pop_net::TransportKind::Tcp))
            {
                break;
            }
        }
    })
    .await;
}
