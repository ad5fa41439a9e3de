//! Retrievals whose result must not depend on timing, repeated many times.

use futures::future::join_all;

use super::overlap::{add_tree, seller_and_buyer};
use super::*;

/// Buys two keys of one root, and restarts the client in between.
async fn buy_two_keys_with_a_restart_between(repetitions: u64) {
    let (seller, mut buyer, bank) = seller_and_buyer().await;
    for n in 0..repetitions {
        let names = [format!("a{n}"), format!("b{n}")];
        let (root, size) = add_tree(&seller, &[(&names[0], MIB + n), (&names[1], 100_000 + n)]);
        let before = bank.accepted();
        let key = |name: &String| {
            let path = vec![name.clone()];
            move |request: &mut FetchRequest| request.path = path
        };
        buyer.fetch(root, key(&names[0])).await.unwrap();
        buyer = buyer.restart(Setup { bank: Arc::clone(&bank), ..Setup::default() }).await;
        buyer.join(&seller).await;
        buyer.fetch(root, key(&names[1])).await.unwrap();
        for name in &names {
            let again = buyer.fetch(root, key(name)).await.unwrap();
            assert_eq!(again.provider, None, "{name} is not stored in repetition {n}");
        }
        let (paid, cost) = (bank.accepted().saturating_sub(before), price().cost_of(size).unwrap());
        let most = cost.checked_add(AttoFil::new(4)).unwrap();
        assert!(cost <= paid && paid <= most, "{paid} instead of {cost} in repetition {n}");
    }
}

/// Starts 50 retrievals of ten keys on one node at the same time.
async fn retrieve_in_parallel(repetitions: u64) {
    let (seller, buyer, bank) = seller_and_buyer().await;
    for n in 0..repetitions {
        let names: Vec<String> = (0..10).map(|key| format!("{n}-{key}")).collect();
        let files: Vec<(&str, u64)> = names.iter().map(|name| (name.as_str(), 200_000 + n)).collect();
        let (root, size) = add_tree(&seller, &files);
        let before = bank.accepted();
        let gets = names.iter().cycle().take(50).map(|name| {
            let path = vec![name.clone()];
            buyer.fetch(root, |request| request.path = path)
        });
        for fetched in join_all(gets).await {
            fetched.unwrap();
        }
        let (paid, cost) = (bank.accepted().saturating_sub(before), price().cost_of(size).unwrap());
        let most = cost.checked_add(AttoFil::new(50)).unwrap();
        assert!(cost <= paid && paid <= most, "{paid} instead of {cost} in repetition {n}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_keys_are_bought_once_with_a_restart_between() {
    buy_two_keys_with_a_restart_between(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn two_keys_are_bought_once_with_a_restart_between_200_times() {
    buy_two_keys_with_a_restart_between(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fifty_parallel_retrievals_pay_for_each_block_once() {
    retrieve_in_parallel(2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn fifty_parallel_retrievals_pay_for_each_block_once_200_times() {
    retrieve_in_parallel(200).await;
}
