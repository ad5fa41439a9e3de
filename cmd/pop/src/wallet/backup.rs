//! `wallet backup`: shows a key as 24 words, and checks on a terminal that they were written down.

use std::io::{self, BufRead, IsTerminal, Write};

use pop_rpc::{AddressParams, BackupPhrase, Client, Error, ErrorCode, WalletCheckParams};

use crate::blocking;
use crate::context::Context;
use crate::output::print;

/// Number of words that the user has to repeat.
const QUESTIONS: usize = 3;
/// Number of words per line.
const COLUMNS: usize = 4;
/// The escape sequence that clears the terminal and its scrollback.
const CLEAR: &str = "\x1b[2J\x1b[3J\x1b[H";

/// Runs `pop wallet backup`.
pub(super) async fn run(address: Option<String>, client: &Client, context: &Context) -> Result<(), Error> {
    let backup = client.wallet_backup(AddressParams { address }).await?;
    let is_interactive = !context.output.json && io::stdin().is_terminal() && io::stdout().is_terminal();
    if !is_interactive {
        context.output.show(&backup, |backup| backup.phrase.clone());
        return Ok(());
    }
    let mut seed = [0; QUESTIONS];
    getrandom::fill(&mut seed).map_err(|error| Error::of(ErrorCode::Internal, &error))?;
    let BackupPhrase { address, phrase } = backup;
    let (owner, words) = (address.clone(), phrase.clone());
    let is_written_down = blocking::run_blocking(move || {
        show_and_quiz(&owner, &words, seed, &mut io::stdin().lock(), &mut io::stdout().lock())
    });
    if !is_written_down.await.map_err(|error| Error::of(ErrorCode::Internal, &error))? {
        return Err(Error::new(ErrorCode::Refused, format!("the backup of {address} was not confirmed"))
            .with_hint("run the same command again to see the words"));
    }
    client.wallet_check(WalletCheckParams { backup: phrase }).await?;
    print(&format!("the backup of {address} is complete"));
    Ok(())
}

/// Shows the words of a backup phrase, clears the terminal, and asks the user for some of the words, which `seed`
/// selects. Returns false if the input ends early.
fn show_and_quiz(
    address: &str,
    phrase: &str,
    seed: [u8; QUESTIONS],
    from: &mut impl BufRead,
    to: &mut impl Write,
) -> io::Result<bool> {
    let words: Vec<&str> = phrase.split_whitespace().collect();
    writeln!(to, "Write down these words in this order. They contain the key of {address}:")?;
    writeln!(to, "anyone who knows them can spend its money.\n")?;
    for (row, line) in words.chunks(COLUMNS).enumerate() {
        for (column, word) in line.iter().enumerate() {
            write!(to, "{:>3} {word:<9}", row * COLUMNS + column + 1)?;
        }
        writeln!(to)?;
    }
    write!(to, "\nPress Enter when you have written them down. ")?;
    to.flush()?;
    let mut answer = String::new();
    if from.read_line(&mut answer)? == 0 {
        return Ok(false);
    }
    write!(to, "{CLEAR}")?;
    let part = words.len() / QUESTIONS;
    for (question, random) in seed.into_iter().enumerate() {
        let index = question * part + usize::from(random) % part.max(1);
        loop {
            write!(to, "Word {}: ", index + 1)?;
            to.flush()?;
            answer.clear();
            if from.read_line(&mut answer)? == 0 {
                return Ok(false);
            }
            if words.get(index).is_some_and(|word| word.eq_ignore_ascii_case(answer.trim())) {
                break;
            }
            writeln!(to, "That is another word. Check what you have written down, or stop with Ctrl+C.")?;
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PHRASE: &str = "a b c d e f g h i j k l m n o p q r s t u v w x";

    fn answer(input: &str) -> (bool, String) {
        let mut output = Vec::new();
        let is_confirmed =
            show_and_quiz("f1owner", PHRASE, [0, 9, 7], &mut input.as_bytes(), &mut output).unwrap();
        (is_confirmed, String::from_utf8(output).unwrap())
    }

    #[test]
    fn backup_is_confirmed_by_words_from_all_parts() {
        let (is_confirmed, output) = answer("\na\n J \nx\n");
        assert!(is_confirmed, "{output}");
        let (shown, asked) = output.split_once(CLEAR).unwrap();
        assert!(shown.contains(" 24 x") && shown.contains("f1owner"), "{shown}");
        assert_eq!(asked, "Word 1: Word 10: Word 24: ");
    }

    #[test]
    fn wrong_word_is_asked_again_and_the_end_of_input_confirms_nothing() {
        let (is_confirmed, output) = answer("\nb\na\n");
        assert!(!is_confirmed);
        assert_eq!(output.matches("Word 1: ").count(), 2);
        assert!(!answer("").0);
    }
}
