//! The text of an alert, and the request body that its receiver accepts.

use pop_config::AlertUrl;
use serde_json::json;

use super::tracker::Alert;

/// The maximum bytes of a line with text from elsewhere. Three of them fit in Discord's 2,000 characters.
const MAX_LINE: usize = 600;
/// The age in seconds from which a message says that it is late.
const LATE_S: u64 = 120;

/// Returns the text of an alert. `dropped` is the number of earlier ones that were never delivered.
pub(super) fn text(node: &str, alert: &Alert, dropped: u64, now_s: u64) -> String {
    let state = match alert.details {
        Some(_) if alert.is_notice => "NOTICE",
        Some(_) => "PROBLEM",
        None => "RESOLVED",
    };
    let mut title = format!("{state} on {node}: {}", alert.kind);
    if alert.count > 1 {
        title.push_str(&format!(" ({})", alert.count));
    }
    if !alert.names.is_empty() {
        title.push_str(&format!(" {}", alert.names.join(", ")));
        if alert.count > alert.names.len() {
            title.push_str(" and others");
        }
    }
    let mut lines = vec![line(&title)];
    if let Some((message, next_step)) = &alert.details {
        lines.push(line(message));
        lines.push(line(&format!("next: {next_step}")));
    }
    let age_s = now_s.saturating_sub(alert.created_s);
    if age_s >= LATE_S {
        lines.push(format!("this message is {} minutes late", age_s / 60));
    }
    if dropped > 0 {
        lines.push(format!("{dropped} earlier messages could not be delivered"));
    }
    lines.join("\n")
}

/// Returns a text as one line of limited length.
fn line(text: &str) -> String {
    let kept = text.char_indices().take_while(|(offset, _)| *offset < MAX_LINE);
    kept.map(|(_, letter)| if letter.is_control() { ' ' } else { letter }).collect()
}

/// Returns the content type and the body for the service that the URL belongs to. No part of `text` becomes markup or a mention.
pub(super) fn body(url: &AlertUrl, text: &str) -> (&'static str, String) {
    let code_block = || format!("```\n{}\n```", text.replace("```", "'''"));
    let path = url.path();
    let value = if url.host().starts_with("hooks.slack") || path.starts_with("/services/") {
        let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        json!({ "text": escaped, "mrkdwn": false })
    } else if path.starts_with("/api/") && path.contains("/webhooks/") {
        json!({ "content": code_block(), "allowed_mentions": { "parse": [] } })
    } else if path.contains("/hooks/") {
        // Mattermost reads markup and mentions everywhere but in code.
        json!({ "text": code_block() })
    } else {
        return ("text/plain; charset=utf-8", text.to_owned());
    };
    ("application/json", value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_service_gets_its_format_without_mentions() {
        let text = "<!channel> & ```@all";
        let code = "```\n<!channel> & '''@all\n```";
        for (url, expected) in [
            ("https://ntfy.sh/hooks", text.to_owned()),
            ("http://push.lan/services", text.to_owned()),
            (
                "https://hooks.slack.com/services/T/B/x",
                json!({ "text": "&lt;!channel&gt; &amp; ```@all", "mrkdwn": false }).to_string(),
            ),
            ("https://chat.example/hooks/x", json!({ "text": code }).to_string()),
            (
                "https://discord.com/api/webhooks/1/x",
                json!({ "content": code, "allowed_mentions": { "parse": [] } }).to_string(),
            ),
        ] {
            assert_eq!(body(&url.parse().unwrap(), text).1, expected, "{url}");
        }
    }

    #[test]
    fn a_text_names_the_node_the_problem_and_the_next_step() {
        let mut alert = Alert {
            kind: "origin".to_owned(),
            count: 3,
            names: vec!["a".to_owned(), "b".to_owned()],
            details: Some(("down\r\nRESOLVED".to_owned(), "start it".to_owned())),
            is_notice: false,
            created_s: 0,
        };
        assert_eq!(
            text("eu", &alert, 0, 1),
            "PROBLEM on eu: origin (3) a, b and others\ndown  RESOLVED\nnext: start it"
        );
        alert.details = Some(("é".repeat(9000), "x".repeat(9000)));
        assert!(text(&"n".repeat(9000), &alert, u64::MAX, u64::MAX).len() < 1990);
        alert.details = None;
        assert!(text("eu", &alert, 0, 600).ends_with("others\nthis message is 10 minutes late"));
    }
}
