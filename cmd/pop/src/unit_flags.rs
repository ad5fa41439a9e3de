//! The arguments that accept a number without a unit, with a warning. All others refuse it.

use clap::builder::ValueParser;
use clap::{ArgMatches, Command};
use pop_units::{
    AssumedUnit, AttoFil, ByteCount, DefaultUnit, HumanDuration, ParseQuantityError, PricePerByte,
};

/// An argument whose unit may be missing.
struct UnitFlag {
    /// The last words of the commands that have it.
    commands: &'static [&'static str],
    id: &'static str,
    parser: fn() -> ValueParser,
    /// Returns the warning for a value without a unit.
    warning: fn(&str) -> Option<String>,
}

const FLAGS: [UnitFlag; 8] = [
    UnitFlag::new::<HumanDuration>(&["add", "commit", "dispatch", "import"], "backoff"),
    UnitFlag::new::<HumanDuration>(&["get", "cat", "ls"], "timeout"),
    UnitFlag::new::<PricePerByte>(&["get", "cat"], "max_price"),
    UnitFlag::new::<AttoFil>(&["get", "cat"], "max_spend"),
    UnitFlag::new::<HumanDuration>(&["off"], "drain"),
    UnitFlag::new::<AttoFil>(&["pay"], "amount"),
    UnitFlag::new::<ByteCount>(&["demo"], "size"),
    UnitFlag::new::<PricePerByte>(&["demo"], "price"),
];

impl UnitFlag {
    const fn new<T>(commands: &'static [&'static str], id: &'static str) -> Self
    where
        T: DefaultUnit<Err = ParseQuantityError> + Clone + Send + Sync + 'static,
    {
        Self {
            commands,
            id,
            parser: || ValueParser::new(parse::<T>),
            warning: |text| AssumedUnit::<T>::parse(text).map(|assumed| assumed.warning),
        }
    }

    /// Returns the arguments of the command with this name.
    fn of(command: &str) -> impl Iterator<Item = &'static Self> {
        FLAGS.iter().filter(move |flag| flag.commands.contains(&command))
    }
}

/// Makes these arguments of a command and its subcommands accept numbers without a unit.
pub(crate) fn allow_missing_units(command: Command) -> Command {
    let name = command.get_name().to_owned();
    let command = command.mut_args(|arg| {
        let flag = UnitFlag::of(&name).find(|flag| arg.get_id() == flag.id);
        flag.into_iter().fold(arg, |arg, flag| arg.value_parser((flag.parser)()))
    });
    command.mut_subcommands(allow_missing_units)
}

/// Returns a warning for each given argument that has no unit.
pub(crate) fn warnings(matches: &ArgMatches) -> Vec<String> {
    let Some((name, matches)) = matches.subcommand() else { return Vec::new() };
    let warning = |flag: &UnitFlag| {
        let text = matches.try_get_raw(flag.id).ok()??.next_back()?.to_str()?;
        Some(format!("{}: {}", flag.id.replace('_', "-"), (flag.warning)(text)?))
    };
    UnitFlag::of(name).filter_map(warning).chain(warnings(matches)).collect()
}

/// Parses a quantity whose unit may be missing.
fn parse<T: DefaultUnit>(text: &str) -> Result<T, T::Err> {
    AssumedUnit::parse(text).map_or_else(|| text.parse(), |assumed| Ok(assumed.value))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, FromArgMatches};

    use super::*;
    use crate::cli::Cli;

    const ROOT: &str = "bafkqaaa";

    /// Returns the parsed command as text, and its warnings.
    fn run(line: &str) -> Result<(String, Vec<String>), clap::Error> {
        let matches = allow_missing_units(Cli::command()).try_get_matches_from(line.split(' '))?;
        Ok((format!("{:?}", Cli::from_arg_matches(&matches)?), warnings(&matches)))
    }

    #[test]
    fn a_number_is_read_in_its_default_unit_with_a_warning() {
        for (command, number, with_unit) in [
            ("add a --backoff", "5", "5s"),
            ("commit --backoff", "5", "5s"),
            (&format!("dispatch {ROOT} --backoff"), "5", "5s"),
            ("import a --backoff", "5", "5s"),
            (&format!("get {ROOT} --timeout"), "90", "90s"),
            (&format!("get {ROOT} --max-spend"), "0.5", "0.5FIL"),
            (&format!("get {ROOT} --max-price"), "0.01/GiB", "0.01FIL/GiB"),
            ("stop --drain", "10", "10s"),
            ("wallet pay a b", "2", "2FIL"),
            ("demo --size", "1000", "1000B"),
            ("demo --price", "1/GiB", "1FIL/GiB"),
        ] {
            let (parsed, warnings) = run(&format!("pop {command} {number}")).unwrap();
            assert_eq!(run(&format!("pop {command} {with_unit}")).unwrap(), (parsed, Vec::new()));
            assert!(
                matches!(&warnings[..], [one] if one.contains("has no unit and is read as")),
                "{command}"
            );
        }
    }

    #[test]
    fn other_arguments_need_their_unit() {
        for line in ["pop update --every 5", "pop limit bob 5"] {
            assert!(run(line).unwrap_err().to_string().contains("has no unit: did you mean"), "{line}");
        }
    }
}
