//! Tests of the deadlines on links where a block takes longer than [`SILENCE`].

use super::*;

const TICK: Duration = Duration::from_secs(2);

/// Runs a deal for one block, which leaves the provider at once and arrives at `speed` bytes per second. Returns the seconds after
/// which a side gives up, or `None` if the block arrives.
fn seconds_until_failure(size: u64, speed: u64, price: PricePerByte) -> Option<u64> {
    let start = Instant::now();
    let mut client = accepted_client(price, start);
    let schedule = PaymentSchedule::new(price, limit::INTERVAL_MIN, limit::INTERVAL_MAX);
    let mut provider = Provider::new(schedule, limit::CREDIT_WINDOW, start);
    assert_eq!(provider.next(ByteCount::new(size), start), Ok(SendStep::Send));
    if !price.is_free() {
        provider.on_sent(ByteCount::new(size), start);
        assert!(matches!(provider.next_closing_step(start), Ok(ClosingStep::AwaitPayment(_))));
    }
    let mut times = (1..).map(|ticks| TICK * ticks).take_while(|time| time.as_secs() * speed < size);
    let failure = times.find(|time| {
        let (now, arrived) = (start + *time, ByteCount::new(time.as_secs() * speed));
        if let Some(ClientStep::Send(ClientMessage::Credit { bytes })) = client.on_partial_block(arrived, now)
        {
            provider.on_credit(bytes, now).unwrap();
        }
        client.on_tick(now).is_err() || provider.on_tick(now).is_err()
    });
    failure.map(|time| time.as_secs())
}

#[test]
fn arriving_bytes_are_progress_unless_they_only_trickle() {
    for (size, speed, failure) in [
        (MIB, 15_000, None),
        (2 * MIB, 15_000, None),
        (2 * MIB, 4096, None),
        (MIB, 2048, Some(316)),
        (MIB, 1024, Some(20)),
        (MIB, 1, Some(20)),
        (MIB, 0, Some(20)),
    ] {
        for price in [PricePerByte::FREE, price()] {
            assert_eq!(seconds_until_failure(size, speed, price), failure, "{size} at {speed} B/s, {price}");
        }
    }
}

#[test]
fn credit_is_progress_only_for_bytes_that_were_sent() {
    let (start, step) = (Instant::now(), ByteCount::new(MIB / 2));
    let mut provider = Provider::new(schedule(), limit::CREDIT_WINDOW, start);
    provider.on_sent(ByteCount::MIB, start);
    provider.next_closing_step(start).unwrap();
    for (seconds, credit, deadline) in [(1, step, 21), (2, step, 22), (3, step, 22)] {
        provider.on_credit(credit, start + Duration::from_secs(seconds)).unwrap();
        assert_eq!(provider.deadline(), start + Duration::from_secs(deadline));
    }
}

#[test]
fn credit_for_a_part_of_a_block_is_not_granted_again() {
    let (now, part) = (Instant::now(), ByteCount::new(MIB / 4));
    let block = Block::of(Codec::Raw, vec![7; 1 << 20].into());
    let terms = DealTerms { root: *block.cid(), ..terms(PricePerByte::FREE) };
    let mut client = Client::new(terms, missing_dag(block.cid()), now).with_credit_window(ByteCount::MIB);
    client
        .on_frame(ProviderMessage::Accept { deal: DealId::new([1; 16]), vouchers: Vec::new() }, now)
        .unwrap();
    let credit = |bytes| ClientStep::Send(ClientMessage::Credit { bytes });
    assert_eq!(client.on_partial_block(part, now), Some(credit(part)));
    assert_eq!(client.on_partial_block(part, now), None);
    client.on_block(&header(&block, 0), block.data(), now).unwrap();
    assert_eq!(client.on_staged(1, block.size(), now), Ok(vec![credit(block.size().saturating_sub(part))]));
}
