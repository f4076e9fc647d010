//! Lists the commands by subject in `starling --help`.

use clap::Command;

use crate::command::GROUPS;

const CONVENTION: &str = "A noun alone, or with `list`, lists its things. `show`, `set` and `delete` work on one of them,\n\
                          and `add` and `remove` on entries. `starling help COMMAND` has the details.";

pub(super) fn with_grouped_help(program: Command) -> Command {
    let sections = GROUPS.map(|(subject, names)| {
        let commands = names.split(' ').filter_map(|name| program.find_subcommand(name));
        let mut group = Command::new(subject)
            .subcommands(commands.enumerate().map(|(place, command)| command.clone().display_order(place)))
            .disable_help_subcommand(true)
            .help_template("{name} commands:\n{subcommands}");
        group.render_help().ansi().to_string()
    });
    program.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}\n{CONVENTION}\n\nOptions:\n{{options}}{{after-help}}",
        sections.join("\n")
    ))
}
