//! `cluster`: shows the nodes that share one cache, with their hits, traffic and earnings.

use pop_rpc::{ClusterMember, ClusterStatus, Error, MemberStatistics, NoParams};

use crate::client;
use crate::context::Context;
use crate::output::{percent, table};

/// Runs `pop cluster`, which prints the nodes that share one cache, and their total hits, traffic and earnings.
pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let status = client::connect(&context.repo).await?.cluster(NoParams {}).await?;
    context.output.show(&status, text);
    Ok(())
}

/// Formats the nodes of the cluster as a table, with their totals below.
fn text(status: &ClusterStatus) -> String {
    if status.members.is_empty() {
        return "this node does not share its cache: that needs --identity-seed-file, and a --bootstrap address with the \
                DNS name of all nodes"
            .to_owned();
    }
    let row = |name: String, peer: String, share: f64, statistics: &MemberStatistics| {
        vec![
            name,
            peer,
            percent(share),
            format!("{} of {}", statistics.used, statistics.capacity),
            statistics.requests.to_string(),
            statistics.hits.to_string(),
            statistics.from_members.to_string(),
            statistics.from_outside.to_string(),
            statistics.sent.to_string(),
            statistics.received.to_string(),
            statistics.earned_atto.to_string(),
            statistics.spent_atto.to_string(),
        ]
    };
    let member = |member: &ClusterMember| {
        let name = format!("{}{}", member.ordinal, if member.own { " (this node)" } else { "" });
        match &member.statistics {
            Some(statistics) => row(name, member.peer_id.clone(), member.share, statistics),
            None => vec![name, member.peer_id.clone(), percent(member.share), "no answer".to_owned()],
        }
    };
    let mut rows: Vec<_> = status.members.iter().map(member).collect();
    rows.push(row("all".to_owned(), String::new(), 1.0, &status.total));
    let head = [
        "node",
        "peer",
        "keeps",
        "stored",
        "requests",
        "hits",
        "from others",
        "from outside",
        "sent",
        "received",
        "earned",
        "spent",
    ];
    let ratio = match status.hit_ratio {
        Some(ratio) => format!("{} of all requests needed no content from outside", percent(ratio)),
        None => "no requests yet".to_owned(),
    };
    format!("{}\n{ratio}\n", table(&head, rows))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use pop_units::{AttoFil, ByteCount};

    use super::*;

    #[test]
    fn output_matches_the_golden_file() {
        let statistics = MemberStatistics {
            requests: 120,
            hits: 80,
            from_members: 30,
            from_outside: 10,
            outside: ByteCount::MIB,
            sent: ByteCount::GIB,
            received: ByteCount::MIB,
            earned_atto: AttoFil::from_fil(1),
            spent_atto: AttoFil::ZERO,
            used: ByteCount::GIB,
            capacity: ByteCount::GIB.saturating_mul(10),
            refs: 7,
        };
        let member = |ordinal, peer: &str, statistics| ClusterMember {
            ordinal,
            peer_id: peer.to_owned(),
            own: ordinal == 0,
            share: 0.5,
            statistics,
        };
        let status = ClusterStatus {
            members: vec![
                member(0, "12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN", Some(statistics.clone())),
                member(1, "12D3KooWRm8J3iL796zPFi2EtGGtUJn58AG67gcqzMFHZnnsTzqD", None),
            ],
            total: statistics,
            hit_ratio: Some(110.0 / 120.0),
        };
        let alone =
            ClusterStatus { members: Vec::new(), total: MemberStatistics::default(), hit_ratio: None };
        let text = [text(&status), text(&alone)].join("\n");
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/cli/cluster.txt");
        if std::env::var_os("POP_BLESS").is_some() {
            std::fs::write(&path, &text).unwrap();
        }
        let golden = std::fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(text, golden, "update cluster.txt with POP_BLESS=1 and check the difference");
    }
}
