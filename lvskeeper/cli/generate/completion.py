"""Generate the completion for bash, zsh and fish."""

import shlex
from collections.abc import Iterator
from typing import Final

from lvskeeper.cli.generate.arguments import RUNNING, Argument, Command, Takes
lazy from lvskeeper.config.diagnostics.codes import Code

_MADE: Final = "# Made by: python -m lvskeeper.cli.generated"

_BASH_HELPERS: Final = r"""
# File names may have spaces: one a line. A backslash or a quote hides them in what is typed
_lvskeeper_files() {
    local typed=${cur//\\/}
    compopt -o filenames
    mapfile -t COMPREPLY < <(compgen "$1" -- "${typed#[\"\']}")
}
# Names of the running daemon. bash takes a colon for the start of a word, and completes that alone
_lvskeeper_names() {
    local typed=${COMP_LINE:0:COMP_POINT} name
    typed=${typed##*[[:space:]=]}
    while IFS= read -r name; do
        [[ $name == "$typed"* ]] && COMPREPLY+=("${name#"${typed%"${typed##*:}"}"}")
    done < <(lvskeeper status --names "$1" 2>/dev/null)
}"""
_ZSH_NAMES: Final = '${(f)"$(lvskeeper status --names $1 2>/dev/null)"}'
_KINDS: Final = (*RUNNING.values(), "bfd")
_TOPICS: Final = " ".join(_KINDS)


def _codes() -> str:
    return " ".join(code.number for code in Code)


def _first_sentence(text: str) -> str:
    return text.partition(";")[0].partition(" (default")[0].rstrip(".")


def bash(root: Command) -> str:
    """Return the completion for bash; it needs no other file."""
    paths = [" ".join(command.path) for command in root.walk() if command.path]
    lines = [
        _MADE + _BASH_HELPERS,
        "_lvskeeper() {",
        "    local cur=${COMP_WORDS[COMP_CWORD]} prev=${COMP_WORDS[COMP_CWORD - 1]} path= word",
        f"    local codes='{_codes()}'",
        "    COMPREPLY=()",
        "    # --option=value comes as three words",
        "    if [[ $cur == = ]]; then",
        "        cur=",
        "    elif [[ $prev == = ]]; then",
        "        prev=${COMP_WORDS[COMP_CWORD - 2]}",
        "    fi",
        "    # so does an address with its port",
        "    [[ $cur == : ]] && prev=${COMP_WORDS[COMP_CWORD - 2]}",
        "    [[ $prev == : ]] && prev=${COMP_WORDS[COMP_CWORD - 3]}",
        '    for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do',
        '        case "${path:+$path }$word" in',
        f"            {' | '.join(map(shlex.quote, paths))}) path=${{path:+$path }}$word ;;",
        "        esac",
        "    done",
        '    case "$path:$prev" in',
    ]
    for subcommand in root.walk():
        for option in subcommand.options:
            if option.takes is not Takes.NOTHING:
                names = " | ".join(f"'{' '.join(subcommand.path)}:{flag}'" for flag in option.flags)
                lines.append(f"        {names}) {_bash_value(option)}; return ;;")
    lines += [f"        explain:{kind}) _lvskeeper_names {kind}; return ;;" for kind in _KINDS]
    lines += ["    esac", '    case "$path" in']
    for subcommand in root.walk():
        flags = " ".join(flag for option in subcommand.options for flag in option.flags)
        offers = [_bash_value(argument) for argument in subcommand.positionals]
        if subcommand.commands:
            names = " ".join(command.path[-1] for command in subcommand.commands)
            offers = [f"COMPREPLY=($(compgen -W '{names}' -- \"$cur\"))"]
        plain = next((offer for offer in offers if offer != ":"), ":")
        lines += [
            f"        '{' '.join(subcommand.path)}')",
            "            if [[ $cur == -* ]]; then",
            f"                COMPREPLY=($(compgen -W '{flags}' -- \"$cur\"))",
            "            else",
            f"                {plain}",
            "            fi",
            "            ;;",
        ]
    lines += ["    esac", "}", "complete -F _lvskeeper lvskeeper"]
    return "\n".join(lines) + "\n"


def _bash_value(argument: Argument) -> str:
    if argument.takes in RUNNING:
        return f"_lvskeeper_names {RUNNING[argument.takes]}"
    return {
        Takes.FILE: "_lvskeeper_files -f",
        Takes.FOLDER: "_lvskeeper_files -d",
        Takes.WORD: f"COMPREPLY=($(compgen -W '{' '.join(argument.words)}' -- \"$cur\"))",
        Takes.CODE: 'COMPREPLY=($(compgen -W "$codes" -- "$cur"))',
        # Hundreds of codes would hide the kinds, so offer codes only once a letter is typed.
        Takes.TOPIC: f'COMPREPLY=($(compgen -W "{_TOPICS} ${{cur:+$codes}}" -- "$cur"))',
    }.get(argument.takes, ":")


def zsh(root: Command) -> str:
    """Return the completion for zsh."""
    lines = ["#compdef lvskeeper", _MADE, ""]
    lines += ["_lvskeeper_codes() {", f"    compadd {_codes()}", "}", ""]
    lines += ["_lvskeeper_names() {", f"    compadd -- {_ZSH_NAMES}", "}", ""]
    for command in root.walk():
        lines += [*_zsh_function(command), ""]
    lines.append('_lvskeeper "$@"')
    return "\n".join(lines) + "\n"


def _zsh_function(subcommand: Command) -> Iterator[str]:
    yield f"_lvskeeper{''.join(f'_{part}' for part in subcommand.path)}() {{"
    yield "    local curcontext=$curcontext state line"
    yield "    _arguments -C -s \\"
    for option in subcommand.options:
        yield f"        {_zsh_option(option)} \\"
    if not subcommand.commands:
        for argument in subcommand.positionals:
            star = "*" if argument.many else ""
            shown = _zsh_text(argument.metavar or "value")
            yield f"        {shlex.quote(f'{star}:{shown}:{_zsh_value(argument)}')} \\"
        yield "        && return"
        yield "}"
        return
    yield "        '1:command:->command' '*::argument:->argument' && return"
    yield "    case $state in"
    yield "        command)"
    yield "            local -a commands=("
    for command in subcommand.commands:
        text = f"{command.path[-1]}:{_zsh_text(command.summary)}"
        yield f"                {shlex.quote(text)}"
    yield "            )"
    yield "            _describe command commands"
    yield "            ;;"
    yield "        argument)"
    yield "            case $words[1] in"
    for command in subcommand.commands:
        name = "".join(f"_{part}" for part in command.path)
        yield f"                {command.path[-1]}) _lvskeeper{name} ;;"
    yield "            esac"
    yield "            ;;"
    yield "    esac"
    yield "}"


def _zsh_option(argument: Argument) -> str:
    text = f"[{_zsh_text(_first_sentence(argument.help))}]"
    many = "*" if argument.many else ""
    value = ""
    if argument.takes is not Takes.NOTHING:
        value = f":{_zsh_text(argument.metavar or 'value')}:{_zsh_value(argument)}"
    parts: list[str] = []
    for flag in argument.flags:
        equals = ""
        if value:
            equals = "=" if flag.startswith("--") else "+"
        others = "" if many else f"({' '.join(argument.flags)})"
        parts.append(shlex.quote(f"{others}{many}{flag}{equals}{text}{value}"))
    return " ".join(parts)


def _zsh_value(argument: Argument) -> str:
    if argument.takes in RUNNING:
        return f"{{_lvskeeper_names {RUNNING[argument.takes]}}}"
    return {
        Takes.FILE: "_files",
        Takes.FOLDER: "_files -/",
        Takes.WORD: f"({' '.join(argument.words)})",
        Takes.CODE: "_lvskeeper_codes",
        Takes.TOPIC: f"{{compadd {_TOPICS}; [[ -z $PREFIX ]] || _lvskeeper_codes}}",
    }.get(argument.takes, " ")


def _zsh_text(text: str) -> str:
    for char in "\\:[]":
        text = text.replace(char, f"\\{char}")
    return text


def fish(root: Command) -> str:
    """Return the completion for fish."""
    lines = [_MADE, "complete -c lvskeeper -f", f"set -g __lvskeeper_codes {_codes()}"]
    for subcommand in root.walk():
        when = _fish_condition(subcommand)
        for command in subcommand.commands:
            text = shlex.quote(command.summary)
            lines.append(f"complete -c lvskeeper -n {when} -a {command.path[-1]} -d {text}")
        for option in subcommand.options:
            names = " ".join(
                f"-l {flag[2:]}" if flag.startswith("--") else f"-s {flag[1:]}"
                for flag in option.flags
            )
            text = shlex.quote(_first_sentence(option.help))
            value = _fish_value(option)
            lines.append(f"complete -c lvskeeper -n {when} {names}{value} -d {text}")
        if not subcommand.commands:
            for argument in subcommand.positionals:
                # fish's -x and -r apply only to options, not to positional arguments.
                value = _fish_value(argument).removeprefix(" -r").removeprefix(" -x")
                if value:
                    lines.append(f"complete -c lvskeeper -n {when}{value}")
    return "\n".join(lines) + "\n"


def _fish_condition(subcommand: Command) -> str:
    seen = [f"__fish_seen_subcommand_from {part}" for part in subcommand.path]
    if subcommand.commands:
        below = " ".join(command.path[-1] for command in subcommand.commands)
        seen.append(f"not __fish_seen_subcommand_from {below}")
    return shlex.quote("; and ".join(seen))


def _fish_value(argument: Argument) -> str:
    if argument.takes in RUNNING:
        return f" -x -a '(lvskeeper status --names {RUNNING[argument.takes]} 2>/dev/null)'"
    return {
        Takes.NOTHING: "",
        Takes.FILE: " -r -F",
        Takes.FOLDER: " -x -a '(__fish_complete_directories)'",
        Takes.WORD: f" -x -a {shlex.quote(' '.join(argument.words))}",
        Takes.CODE: " -x -a '$__lvskeeper_codes'",
        Takes.TOPIC: f" -x -k -a '{_TOPICS} $__lvskeeper_codes'",
    }.get(argument.takes, " -x")
