//! `websites`: the statistics of sites and zones.

use clap::Args;
use pop_rpc::{Error, HistoryStep, PathCount, RequestCounts, TopPaths, Websites, WebsitesParams};
use pop_units::HumanDuration;
use pop_units::name::to_printable;

use crate::context::Context;
use crate::history::format_time;
use crate::output::{fields, percent, print_warning, table};
use crate::{client, errors, own_hosts};

/// The arguments of `pop websites`.
#[derive(Debug, Args)]
pub(crate) struct WebsitesArgs {
    /// Site or zone for which to show top paths and causes of misses [default: one line per site and zone]
    name: Option<String>,
    /// Length of the period that ends now, like 1h, 7d or 365d [default: 1d]
    #[arg(long, value_name = "DURATION")]
    since: Option<HumanDuration>,
    /// Sum all members of the cluster, and show each place; a member without a gateway always does
    #[arg(long)]
    cluster: bool,
    /// Sum the members in this place
    #[arg(long, value_name = "PLACE", conflicts_with = "cluster")]
    place: Option<String>,
}

/// Runs `pop websites`.
pub(crate) async fn run(args: WebsitesArgs, context: &Context) -> Result<(), Error> {
    let client = client::connect(&context.repo).await?;
    // A node without a gateway has no visitors of its own.
    let is_sum =
        args.cluster || (args.place.is_none() && !own_hosts::servers_in_place(&client).await?.is_empty());
    let params = WebsitesParams {
        name: args.name,
        since: args.since,
        cluster: is_sum.then_some(true),
        place: args.place,
        ..WebsitesParams::default()
    };
    let mut websites = client.websites(params).await?;
    for command in websites
        .top
        .iter_mut()
        .flat_map(|top| &mut top.causes)
        .filter(|cause| cause.remote.is_none())
        .filter_map(|cause| cause.command.as_mut())
    {
        *command = errors::commands_with_repo(&format!("`{command}`"), &context.repo).replace('`', "");
    }
    context.output.show(&websites, text);
    if websites.damaged {
        print_warning(
            "the numbers are too low, because a part of the statistics is damaged; the log names its file",
            context.output,
        );
    }
    pop_rpc::unreported_warning(&websites).inspect(|warning| print_warning(warning, context.output));
    if !websites.missing.is_empty() {
        print_warning(
            &format!("the sums lack the members that have not answered: {}", websites.missing.join(", ")),
            context.output,
        );
    }
    Ok(())
}

fn text(all: &Websites) -> String {
    if all.websites.is_empty() {
        return "no sites or zones; `pop site deploy HOST DIRECTORY` or `pop zone add HOST --origin URL` creates one".to_owned();
    }
    let rows = all.websites.iter().map(|entry| {
        let problem = entry.problem.as_ref().map(|problem| format!("{problem}; see `pop doctor`"));
        let protection = entry.access.filter(|access| *access != pop_rpc::SiteAccess::Public);
        let kind =
            protection.map_or(entry.kind.clone(), |access| format!("{} ({})", entry.kind, access.label()));
        [vec![entry.name.clone(), kind], cells(&entry.counts), Vec::from_iter(problem)].concat()
    });
    let total =
        (all.websites.len() > 1).then(|| [vec!["all".to_owned(), String::new()], cells(&all.total)].concat());
    let counts = ["requests", "hit ratio", "served", "saved", "4xx", "5xx"];
    let problem: &[_] =
        if all.websites.iter().any(|entry| entry.problem.is_some()) { &["problem"] } else { &[] };
    let period = format!("since {} UTC\n", format_time(all.from_s, HistoryStep::Minute));
    let mut parts =
        vec![period + &table(&[&["name", "kind"][..], &counts, problem].concat(), rows.chain(total))];
    if all.places.len() + all.missing.len() > 1 {
        let rows =
            all.places.iter().map(|place| [vec![to_printable(&place.place)], cells(&place.counts)].concat());
        parts.push(table(&[&["place"][..], &counts].concat(), rows));
    }
    parts.extend(all.top.iter().flat_map(|top| details(&all.total, top)));
    parts.iter().map(|part| part.trim_end()).collect::<Vec<_>>().join("\n\n")
}

fn cells(counts: &RequestCounts) -> Vec<String> {
    let RequestCounts { requests, served, saved, status_4xx, status_5xx, .. } = counts;
    let ratio = counts.cache().hit_ratio().map_or("-".to_owned(), percent);
    vec![
        requests.to_string(),
        ratio,
        served.to_string(),
        saved.to_string(),
        status_4xx.to_string(),
        status_5xx.to_string(),
    ]
}

/// Returns the paragraphs on one site or zone.
fn details(total: &RequestCounts, top: &TopPaths) -> Vec<String> {
    let RequestCounts { status_2xx, status_3xx, origin_requests, origin_errors, fetched, .. } = total;
    let mut rows = vec![
        ("hit ratio by bytes", total.byte_hit_ratio().map_or("-".to_owned(), percent)),
        ("2xx, 3xx", format!("{status_2xx}, {status_3xx}")),
    ];
    rows.extend((total.saved_pulls > 0).then(|| ("saved pulls", total.saved_pulls.to_string())));
    let RequestCounts { difference_saved, dictionaries_missed, .. } = *total;
    rows.extend((!difference_saved.is_zero() || dictionaries_missed > 0).then(|| {
        ("differences", format!("{difference_saved} saved, {dictionaries_missed} old files not stored"))
    }));
    let RequestCounts { access_refused, budget_refused, challenges_solved, .. } = *total;
    rows.extend(
        (access_refused > 0).then(|| {
            ("access", format!("{access_refused} refused; `pop access list` shows by which entries"))
        }),
    );
    rows.extend(
        (budget_refused > 0 || challenges_solved > 0).then(|| {
            ("protection", format!("{budget_refused} refused, {challenges_solved} challenges solved"))
        }),
    );
    rows.extend(total.origin_latency().map(|latency| {
        let latency = latency.as_secs_f64() * 1000.0;
        ("origin", format!("{origin_requests} asked, {origin_errors} failed, {fetched} fetched, {latency:.1} ms on average"))
    }));
    let mut parts = vec![fields(&rows)];
    let since = format_time(top.from_s, HistoryStep::Day);
    for (name, paths) in [("requests", &top.requests), ("misses", &top.misses), ("errors", &top.errors)] {
        let row = |path: &PathCount| {
            let limit = path.at_most.map(|most| format!(" to {most}")).unwrap_or_default();
            vec![format!("{}{limit}", path.count), to_printable(&path.path)]
        };
        parts.extend(
            (!paths.is_empty()).then(|| table(&[name, &format!("since {since}")], paths.iter().map(row))),
        );
    }
    parts.extend(top.incomplete.map(|_| pop_rpc::INCOMPLETE_PATHS.to_owned()));
    let advice = top.causes.iter().map(|cause| {
        cause.command.iter().fold(cause.advice.clone(), |text, command| format!("{text}:\n  {command}"))
    });
    parts.extend((!top.causes.is_empty()).then(|| advice.collect::<Vec<_>>().join("\n")));
    parts
}
