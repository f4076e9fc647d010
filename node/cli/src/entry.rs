//! The whole command line. Released option structs cannot gain fields, so later flags are parsed beside [`Cli`].

use std::process::ExitCode;

use clap::{ArgMatches, Args, CommandFactory, FromArgMatches};

use super::{
    Cli, ClusterCommand, Command, access_logs::Layout, client::IF_MATCH, compare, deploy, dns, import,
    invites, login, records, requests, restore, rules, settings, team,
};

/// Parses the arguments of the process, and runs their command to its end.
pub fn main() -> ExitCode {
    let matches = arguments();
    if let Some(options) =
        matches.subcommand_matches("import").and_then(|import| import.subcommand_matches("cloudflare"))
    {
        return super::finish(async { Ok(import::cloudflare(parsed(options))) });
    }
    match matches.subcommand() {
        Some(("compare", options)) => return super::finish(compare::run(parsed(options))),
        Some(("deploy", options)) => return super::finish(deploy::run(parsed(options))),
        Some(("dns", options)) => return super::finish(dns::run(parsed(options))),
        Some(("records", options)) => return super::finish(records::run(parsed(options))),
        Some(("requests", options)) => return super::finish(requests::run(parsed(options))),
        Some(("dashboard", options)) => return super::finish(team::publish(parsed(options))),
        Some(("team", options)) => return super::finish(team::run(parsed(options))),
        Some(("login", options)) => return super::finish(login::login(parsed(options))),
        Some(("logout", _)) => return super::finish(login::logout()),
        _ => {}
    }
    if let Some(("settings", options)) = matches.subcommand() {
        let command = settings::run(parsed(options));
        return match records::if_match(&matches) {
            Some(etag) => super::finish(IF_MATCH.scope(etag, command)),
            None => super::finish(command),
        };
    }
    if let Some(etag) = records::if_match(&matches) {
        return super::finish(IF_MATCH.scope(etag, super::ask(parsed::<Cli>(&matches).command)));
    }
    match (parsed::<Cli>(&matches).command, matches.subcommand()) {
        (Command::Restore(options), Some((_, flags))) => super::finish(restore::run(options, parsed(flags))),
        (Command::Cluster { command: ClusterCommand::Invite(options) }, Some((_, flags))) => super::finish(
            invites::invite(options, flags.subcommand().map(|(_, flags)| parsed(flags)).unwrap_or_default()),
        ),
        (Command::Import { command }, Some((_, flags))) => {
            import::run(&command, &flags.subcommand_matches("nginx").map(parsed).unwrap_or_default()).into()
        }
        (Command::Rules(options), Some((_, flags))) => super::finish(rules::run(
            options,
            flags.subcommand_matches("test").map(parsed).unwrap_or_default(),
        )),
        (command, _) => super::run(command),
    }
}

pub(super) fn command() -> clap::Command {
    Cli::command()
        .mut_subcommand("cluster", |cluster| cluster.mut_subcommand("invite", invites::Admits::augment_args))
        .subcommand(compare::CompareOptions::command())
        .subcommand(deploy::DeployOptions::command())
        .subcommand(dns::DnsOptions::command())
        .subcommands([team::DashboardCommand::command(), team::TeamOptions::command()])
        .subcommands([login::LoginOptions::command(), login::LogoutOptions::command()])
        .subcommand(records::RecordsOptions::command())
        .subcommand(requests::RequestsOptions::command())
        .subcommand(records::with_if_match(settings::SettingsOptions::command()))
        .mut_subcommand("import", |import| import.subcommand(import::CloudflareOptions::command()))
        .mut_subcommand("import", |import| import.mut_subcommand("nginx", import::NginxFlags::augment_args))
        .mut_subcommand("services", records::with_if_match)
        .mut_subcommand("rules", records::with_if_match)
        .mut_subcommand("rules", |rules| rules.mut_subcommand("test", Layout::augment_args))
        .mut_subcommand("restore", restore::Selection::augment_args)
}

fn arguments() -> ArgMatches {
    let (mut command, mut words) = (command(), Vec::from_iter(std::env::args_os()));
    match words.get(1).and_then(|word| command.find_subcommand(word)) {
        Some(_) => super::verbs::translate(&command, &mut words),
        None => command = super::groups::with_grouped_help(command),
    }
    command.get_matches_from(words)
}

fn parsed<T: FromArgMatches>(matches: &ArgMatches) -> T {
    T::from_arg_matches(matches).unwrap_or_else(|error| error.exit())
}
