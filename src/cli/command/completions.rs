//! Completion scripts for bash, zsh and fish. They complete commands, flags and the choices of a
//! value, and file names everywhere else. Pure functions.

use super::help::node_flag;
use super::{Command, Flag};
use ferrolite_base::config::flags::FLAGS;

fn flags(command: &Command) -> impl Iterator<Item = Flag> {
    let of_node = FLAGS.iter().filter(|_| command.takes_node_flags).map(node_flag);
    command.flags.iter().copied().chain(of_node)
}

/// The words of `a|b` or `<a|b>`. If other operands follow, files are completed instead.
fn choices(value: &str) -> Option<String> {
    if value.contains(' ') {
        return None;
    }
    value.contains('|').then(|| value.trim_matches(['<', '>']).replace('|', " "))
}

fn names(commands: &[Command]) -> String {
    commands.iter().map(|command| command.name).collect::<Vec<_>>().join(" ")
}

fn operands(command: &Command, commands: &[Command]) -> Option<String> {
    if command.operands == "[command]" { Some(names(commands)) } else { choices(command.operands) }
}

/// The arms of a `case` over "COMMAND PREVIOUS_WORD CURRENT_WORD". `offer` makes the action.
fn arms(commands: &[Command], offer: fn(&str) -> String) -> String {
    let mut out = String::new();
    let mut arm = |pattern: String, words: &str| {
        out += &format!("        {pattern}) {} ;;\n", offer(words));
    };
    for command @ Command { name, .. } in commands {
        for flag in flags(command) {
            let Some(words) = choices(flag.value) else { continue };
            let patterns = flag.spellings().into_iter().map(|it| format!("'{name} {it} '*"));
            arm(patterns.collect::<Vec<_>>().join(" | "), &words);
        }
        let all = flags(command).flat_map(|flag| flag.spellings()).chain(["-help".to_owned()]);
        arm(format!("'{name} '*' -'*"), &all.collect::<Vec<_>>().join(" "));
        if let Some(words) = operands(command, commands) {
            arm(format!("'{name} '*"), &words);
        }
    }
    out
}

pub(crate) fn bash(commands: &[Command]) -> String {
    let names = names(commands);
    let arms = arms(commands, |words| format!("words='{words}'"));
    format!(
        r#"_ferrolite() {{
    local words=
    ((COMP_CWORD == 1)) && words='{names}' || case "${{COMP_WORDS[1]}} $3 $2" in
{arms}    esac
    # shellcheck disable=SC2207 # The words have no spaces, and bash 3 has no mapfile.
    COMPREPLY=($(compgen -W "$words" -- "$2"))
}}
complete -o default -F _ferrolite ferrolite
"#
    )
}

pub(crate) fn zsh(commands: &[Command]) -> String {
    let described = commands.iter().map(|it| quoted(&format!("{}:{}", it.name, it.summary)));
    let described = described.collect::<Vec<_>>().join("\n        ");
    let arms = arms(commands, |words| format!("compadd -- {words}"));
    format!(
        r#"#compdef ferrolite
if ((CURRENT == 2)); then
    local -a subcommands=(
        {described}
    )
    _describe command subcommands
else
    case "$words[2] $words[CURRENT-1] $PREFIX" in
{arms}        *) _files ;;
    esac
fi
"#
    )
}

pub(crate) fn fish(commands: &[Command]) -> String {
    let mut out = "function __ferrolite_runs\n    set -l words (commandline -opc)\n    \
                   test \"$words[2]\" = $argv[1]\nend\n"
        .to_owned();
    for command @ Command { name, summary, .. } in commands {
        out += "complete -c ferrolite -n __fish_use_subcommand -f ";
        out += &format!("-a {name} -d {}\n", quoted(summary));
        let rule = format!("complete -c ferrolite -n '__ferrolite_runs {name}'");
        if let Some(words) = operands(command, commands) {
            out += &format!("{rule} -f -a '{words}'\n");
        }
        for flag in flags(command) {
            out += &rule;
            for spelling in flag.spellings() {
                let style = if spelling.starts_with("--") { "-l" } else { "-o" };
                out += &format!(" {style} {}", spelling.trim_start_matches('-'));
            }
            match choices(flag.value) {
                Some(words) => out += &format!(" -x -a '{words}'"),
                None if flag.value.is_empty() => {}
                None => out += " -r",
            }
            let sentence = flag.help.split(". ").next().unwrap_or_default();
            out += &format!(" -d {}\n", quoted(sentence.trim_end_matches('.')));
        }
    }
    out
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
