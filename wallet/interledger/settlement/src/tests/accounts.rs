//! What the accounting system pays and reports.

use pop_ilp::Withdrawal;

use super::http::{Echo, add, take_events, webhook};
use super::*;
use crate::{
    Accounting, EngineRequest, EngineUrl, Event, IdempotencyKey, PeerMessages, Quantity, SETTLEMENTS,
    SettlementApi as _, Wake, engine_url, set_engine, set_terms,
};

async fn accounting(
    ledger: &Arc<MemoryLedger>,
    clock: &Arc<TestClock>,
) -> Accounting<MemoryLedger, Echo, TestClock> {
    add(ledger, webhook("http://localhost/")).await;
    let messages = PeerMessages::new(Echo, Arc::clone(clock));
    Accounting::new(Arc::clone(ledger), messages, Arc::default(), Arc::clone(clock), Wake::default())
}

/// Removes the requests for the engine and returns them.
async fn take_requests(ledger: &MemoryLedger) -> Vec<EngineRequest> {
    let mut requests = Vec::new();
    while let Some(entry) = ledger.transact(|ledger| SETTLEMENTS.first(ledger, "bob")).await.unwrap() {
        ledger.transact(move |ledger| SETTLEMENTS.confirm(ledger, "bob", entry.number)).await.unwrap();
        requests.push(entry.request);
    }
    requests
}

#[tokio::test(start_paused = true)]
async fn debts_are_paid_at_the_threshold_and_on_request() {
    let clock = TestClock::new();
    let ledger = ledger_with(bob(), clock.now()).await;
    let accounting = accounting(&ledger, &clock).await;
    let settle = |amount| EngineRequest::Settle(Quantity::new(amount, SCALE));
    assert_eq!(take_requests(&ledger).await, [EngineRequest::CreateAccount]);
    for (debt, paid) in [(-999, vec![]), (-1, vec![settle(1000)]), (-500, vec![]), (500, vec![])] {
        add_debt(&ledger, bob(), debt).await;
        accounting.settle_due().await.unwrap();
        assert_eq!(take_requests(&ledger).await, paid, "{debt}");
    }
    add_debt(&ledger, bob(), -20).await;
    assert_eq!(
        accounting.withdraw(&bob()).await.unwrap(),
        Withdrawal { debt: Amount::new(20), is_paid: true }
    );
    assert_eq!(take_requests(&ledger).await, [settle(20)]);
    let event = |amount, is_paid| {
        let amount = Quantity::new(amount, SCALE);
        Event::WithdrawalRequested { account: bob(), amount, is_paid }
    };
    assert_eq!(take_events(&ledger).await, [event(20, true)]);
    assert!(accounting.withdraw(&AccountId::new("alice")).await.is_err());

    // Without the operator's terms, the request is only reported, and not too often.
    let stop = move |ledger: &mut Transaction<'_>| {
        set_terms(ledger, &bob(), SettlementTerms::RECEIVE_ONLY, Timestamp::from_unix_ms(0))
    };
    ledger.transact(stop).await.unwrap();
    add_debt(&ledger, bob(), -30).await;
    for (minutes, expected) in [(59, vec![]), (1, vec![event(30, false)]), (1, vec![])] {
        tokio::time::advance(Duration::from_secs(minutes * 60)).await;
        let withdrawal = Withdrawal { debt: Amount::new(30), is_paid: false };
        assert_eq!(accounting.withdraw(&bob()).await.unwrap(), withdrawal);
        assert_eq!(take_events(&ledger).await, expected, "{minutes}");
    }
    assert_eq!(take_requests(&ledger).await, []);
}

#[tokio::test(start_paused = true)]
async fn account_near_its_limit_is_reported_once_until_the_debt_is_lower() {
    let clock = TestClock::new();
    let ledger = ledger_with(bob(), clock.now()).await;
    let accounting = accounting(&ledger, &clock).await;
    for (change, is_reported) in [
        (899_999, false),
        (1, true),
        (50_000, false),
        (-100_000, false),
        (60_000, false),
        (-120_000, false),
        (200_000, true),
    ] {
        add_debt(&ledger, bob(), change).await;
        accounting.settle_due().await.unwrap();
        let (debt, limit) = (debt_of(&ledger, bob()).await, LIMIT.get().into());
        let event = Event::AccountNearLimit {
            account: bob(),
            debt: Quantity::new(debt.unsigned_abs(), SCALE),
            limit: Quantity::new(limit, SCALE),
        };
        let expected = if is_reported { vec![event] } else { vec![] };
        assert_eq!(take_events(&ledger).await, expected, "{debt}");
    }
}

#[tokio::test(start_paused = true)]
async fn request_for_an_account_is_reported_once_a_month() {
    let clock = TestClock::new();
    let ledger = ledger_with(bob(), clock.now()).await;
    let accounting = accounting(&ledger, &clock).await;
    let event = |peer: &str| Event::PeeringRequested { peer: peer.to_owned() };
    for (days, expected) in [(0, vec![event("alice")]), (29, vec![]), (2, vec![event("alice")])] {
        tokio::time::advance(Duration::from_secs(days * 24 * 3600)).await;
        accounting.report_peering(&AccountId::new("alice")).await.unwrap();
        assert_eq!(take_events(&ledger).await, expected);
    }
    for number in 0..200 {
        accounting.report_peering(&AccountId::new(format!("stranger-{number}"))).await.unwrap();
    }
    assert_eq!(take_events(&ledger).await.len(), 99);
}

/// The node has recorded a payment, but was killed before the engine knew it, and was off for days.
#[tokio::test(start_paused = true)]
async fn payment_is_recorded_once_if_it_is_repeated_days_later() {
    let clock = TestClock::new();
    let ledger = ledger_with(bob(), clock.now()).await;
    let accounting = accounting(&ledger, &clock).await;
    add_debt(&ledger, bob(), 5000).await;
    let (key, paid) = (IdempotencyKey::random(), Quantity::new(1000, SCALE));
    accounting.settle(&bob(), &key, paid).await.unwrap();
    tokio::time::advance(Duration::from_secs(3 * 24 * 3600)).await;
    // Engines repeat their requests within an hour after the start.
    accounting.run(tokio::time::sleep(Duration::from_secs(3600))).await;
    accounting.settle(&bob(), &key, paid).await.unwrap();
    assert_eq!(debt_of(&ledger, bob()).await, 4000);
}

#[tokio::test(start_paused = true)]
async fn payments_stay_with_the_engine_that_can_have_made_them() {
    let clock = TestClock::new();
    let ledger = ledger_with(bob(), clock.now()).await;
    let set = async |url: Option<&str>| {
        let (url, now) = (url.map(|url| url.parse::<EngineUrl>().unwrap()), clock.now());
        ledger.transact(move |ledger| set_engine(ledger, &bob(), url.as_ref(), now)).await
    };
    let (first, second) = (Some("http://127.0.0.1:3000"), Some("http://127.0.0.1:3001"));
    set(first).await.unwrap();
    let terms = SettlementTerms { threshold: Amount::new(10_000), ..SettlementTerms::RECEIVE_ONLY };
    ledger
        .transact(move |ledger| set_terms(ledger, &bob(), terms, Timestamp::from_unix_ms(0)))
        .await
        .unwrap();
    take_requests(&ledger).await;
    add_debt(&ledger, bob(), -5000).await;
    let now = clock.now();
    ledger.transact(move |ledger| crate::accounts::pay_on_request(ledger, &bob(), now)).await.unwrap();
    // Neither directly nor through a closed account.
    assert!(matches!(set(second).await, Err(SettlementError::EngineBusy(_))));
    set(None).await.unwrap();
    assert!(matches!(set(second).await, Err(SettlementError::EngineBusy(_))));
    set(first).await.unwrap();
    let paid = EngineRequest::Settle(Quantity::new(5000, SCALE));
    let expected = [paid, EngineRequest::DeleteAccount, EngineRequest::CreateAccount];
    assert_eq!(take_requests(&ledger).await, expected);
    set(second).await.unwrap();
    assert_eq!(take_requests(&ledger).await, [EngineRequest::CreateAccount]);
    let url = ledger.transact(|ledger| engine_url(ledger, &bob())).await.unwrap();
    assert_eq!(url.map(|url| url.to_string()).as_deref(), second);
}
