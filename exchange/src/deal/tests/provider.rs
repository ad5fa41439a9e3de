//! Tests of the provider's state machine.

use super::*;

#[test]
fn provider_pauses_after_two_unpaid_intervals() {
    let now = Instant::now();
    let mut provider = Provider::new(schedule(), limit::CREDIT_WINDOW, now);
    for _ in 0..2 {
        assert_eq!(provider.next(ByteCount::MIB, now), Ok(SendStep::Send));
        provider.on_sent(ByteCount::MIB, now);
    }
    let owed = price().cost_of(ByteCount::new(2 * MIB)).unwrap();
    let bill = ProviderMessage::PaymentDue { sent: ByteCount::new(2 * MIB), owed };
    assert_eq!(provider.next(ByteCount::new(1), now), Ok(SendStep::AwaitPayment(Some(bill))));
    assert_eq!(
        provider.next(ByteCount::new(1), now),
        Ok(SendStep::AwaitPayment(None)),
        "the payment is requested once"
    );
    provider.on_payment(owed, now).unwrap();
    assert_eq!(provider.unpaid(), ByteCount::ZERO);
    assert_eq!(provider.next(ByteCount::MIB, now), Ok(SendStep::Send));
}

#[test]
fn block_above_the_unpaid_limit_is_sent_if_nothing_is_unpaid() {
    let now = Instant::now();
    let mut provider = Provider::new(schedule(), limit::CREDIT_WINDOW, now);
    assert_eq!(provider.next(ByteCount::new(2 * MIB), now), Ok(SendStep::Send));
    provider.on_sent(ByteCount::new(100), now);
    assert!(matches!(provider.next(ByteCount::new(2 * MIB), now), Ok(SendStep::AwaitPayment(Some(_)))));
}

#[test]
fn provider_never_sends_more_than_the_credit() {
    let now = Instant::now();
    let mut provider = Provider::new(PaymentSchedule::free(), ByteCount::MIB, now);
    provider.on_sent(ByteCount::MIB, now);
    assert_eq!(provider.next(ByteCount::new(1), now), Ok(SendStep::AwaitCredit));
    provider.on_credit(ByteCount::new(1024), now).unwrap();
    assert_eq!(provider.next(ByteCount::new(1), now), Ok(SendStep::Send));
    assert!(provider.on_credit(limit::CREDIT_MAX, now).is_err());
    let silence = Err(TransferError::Silence { seconds: SILENCE.as_secs() });
    assert_eq!(provider.on_tick(provider.deadline()), silence);
}

#[test]
fn only_payments_extend_the_deadline_while_a_payment_is_due() {
    let now = Instant::now();
    let mut provider = Provider::new(schedule(), limit::CREDIT_WINDOW, now);
    provider.on_sent(ByteCount::new(2 * MIB), now);
    let later = now + SILENCE;
    assert!(matches!(provider.next(ByteCount::MIB, later), Ok(SendStep::AwaitPayment(Some(_)))));
    assert_eq!(provider.deadline(), later + SILENCE, "the disk was slow, not the client");
    let soon = later + SILENCE / 2;
    provider.on_credit(ByteCount::new(1), soon).unwrap();
    assert_eq!(provider.next(ByteCount::MIB, soon), Ok(SendStep::AwaitPayment(None)));
    assert_eq!(provider.deadline(), later + SILENCE);
    provider.on_payment(AttoFil::new(1), soon).unwrap();
    assert_eq!(provider.deadline(), soon + SILENCE);
    let nothing = provider.on_credit(ByteCount::ZERO, soon);
    assert!(matches!(nothing, Err(TransferError::Wire(_))), "{nothing:?}");
}

#[test]
fn deal_with_a_very_slow_client_fails() {
    let begun = Instant::now();
    let mut provider = Provider::new(PaymentSchedule::free(), ByteCount::new(1), begun);
    let (mut now, mut sent) = (begun, 0);
    let error = loop {
        match provider.next(ByteCount::new(1), now) {
            Ok(SendStep::Send) => provider.on_sent(ByteCount::new(1), now),
            Ok(SendStep::AwaitCredit) => {
                sent += 1;
                now += SILENCE / 2;
                provider.on_credit(ByteCount::new(1), now).unwrap();
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => break error,
        }
    };
    assert_eq!(error, TransferError::TooSlow { sent: ByteCount::new(sent), seconds: 60 });
    let mut quick = Provider::new(PaymentSchedule::free(), limit::CREDIT_WINDOW, begun);
    quick.on_sent(ByteCount::MIB, begun);
    assert_eq!(quick.next(ByteCount::MIB, begun + Duration::from_secs(120)), Ok(SendStep::Send));
}

#[test]
fn deal_finishes_only_after_full_payment() {
    let now = Instant::now();
    let mut provider = Provider::new(schedule(), limit::CREDIT_WINDOW, now);
    provider.on_sent(ByteCount::new(1000), now);
    let end = ProviderMessage::End { blocks: 1, sent: ByteCount::new(1000) };
    assert_eq!(provider.next_closing_step(now), Ok(ClosingStep::AwaitPayment(vec![end])));
    let owed = provider.owed().unwrap();
    provider.on_payment(owed.saturating_sub(AttoFil::new(1)), now).unwrap();
    assert_eq!(provider.next_closing_step(now), Ok(ClosingStep::AwaitPayment(vec![])));
    provider.on_payment(AttoFil::new(1), now).unwrap();
    assert_eq!(
        provider.next_closing_step(now),
        Ok(ClosingStep::Finish(vec![ProviderMessage::Receipt { paid: owed }]))
    );
}

#[test]
fn number_of_vouchers_is_limited_by_the_data_sent() {
    let now = Instant::now();
    let mut provider = Provider::new(schedule(), limit::CREDIT_WINDOW, now);
    for _ in 0..8 {
        provider.on_voucher().unwrap();
        provider.on_payment(AttoFil::new(1), now).unwrap();
    }
    assert_eq!(
        provider.on_voucher(),
        Err(TransferError::TooManyVouchers { vouchers: 8, sent: ByteCount::ZERO })
    );
    provider.on_sent(ByteCount::MIB, now);
    assert_eq!(provider.on_voucher(), Ok(()));
    assert_eq!(provider.on_voucher(), Ok(()));
    assert!(provider.on_voucher().is_err());
}

#[test]
fn small_vouchers_do_not_resume_sending() {
    let now = Instant::now();
    let mut provider = Provider::new(schedule(), limit::CREDIT_WINDOW, now);
    provider.on_sent(ByteCount::new(2 * MIB), now);
    provider.on_payment(AttoFil::new(1), now).unwrap();
    assert!(matches!(provider.next(ByteCount::MIB, now), Ok(SendStep::AwaitPayment(Some(_)))));
    provider.on_payment(AttoFil::new(1), now).unwrap();
    assert_eq!(provider.next(ByteCount::MIB, now), Ok(SendStep::AwaitPayment(None)));
}

#[test]
fn payment_interval_doubles_after_full_payments_up_to_its_limit() {
    let mut schedule = schedule();
    schedule.on_payment(AttoFil::new(1)).unwrap();
    assert_eq!(schedule.interval(), ByteCount::MIB, "a partial payment does not change the interval");
    for expected in [2, 4, 8, 16, 16] {
        let cost = schedule.price().cost_of(schedule.interval()).unwrap();
        schedule.on_payment(cost).unwrap();
        assert_eq!(schedule.interval(), ByteCount::new(expected * MIB));
        assert_eq!(schedule.payment_size(), ByteCount::new(expected.min(8) * MIB));
    }
}

#[test]
fn provider_that_is_paid_in_advance_does_nothing_before_the_first_payment() {
    let now = Instant::now();
    let mut provider = Provider::new(schedule(), limit::CREDIT_WINDOW, now).with_advance_payments(true);
    assert!(provider.awaits_first_payment(now));
    assert!(provider.on_tick(now + SILENCE).is_err(), "the deadline applies");
    provider.on_payment(AttoFil::new(1), now).unwrap();
    assert!(!provider.awaits_first_payment(now));

    let mut stopped = Provider::new(schedule(), limit::CREDIT_WINDOW, now).with_advance_payments(true);
    stopped.on_stop();
    assert!(!stopped.awaits_first_payment(now));
    assert!(!Provider::new(schedule(), limit::CREDIT_WINDOW, now).awaits_first_payment(now));
}
