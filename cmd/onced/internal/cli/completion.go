package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// This file completes command lines in bash, zsh, and fish.
//
// The script of a shell knows no commands or flags. It passes the words of the command line to onced, which calls
// [Complete]. An installed script therefore stays correct after an upgrade.

// files tells a script to complete the name of a file.
const files = ":files\n"

// Complete returns the completions of the last word, which can be empty. words does not include the program's name.
// Each line of the result has a completion, a tab, and a description. For a file name, the only line is ":files".
// If the last word is --flag=VALUE, the completions are those of the value alone.
func Complete(root *kong.Node, words []string) string {
	last := words[len(words)-1]
	command, arguments := root, 0
	var pending *kong.Flag // the flag whose value is the next word
	for _, word := range words[:len(words)-1] {
		child := slices.IndexFunc(command.Children, func(n *kong.Node) bool { return n.Name == word })
		switch {
		case pending != nil:
			pending = nil
		case strings.HasPrefix(word, "-"):
			command = cmp.Or(command.DefaultCmd, command)
			pending = flagWithValue(command, word)
		case child >= 0:
			command = command.Children[child]
		default:
			arguments++
		}
	}
	if strings.HasPrefix(last, "-") { // Flags belong to the default subcommand, if there is one.
		command = cmp.Or(command.DefaultCmd, command)
	}
	if name, value, ok := strings.Cut(last, "="); ok && pending == nil {
		if pending = flagWithValue(command, name); pending != nil {
			last = value
		}
	}
	var lines []string
	switch {
	case pending != nil:
		lines = values(pending.Value, pending.PlaceHolder)
	case strings.HasPrefix(last, "-"):
		for _, flag := range slices.Concat(command.AllFlags(true)...) {
			lines = append(lines, "--"+flag.Name+"\t"+flag.Help+"\n")
		}
	case arguments < len(command.Positional):
		lines = values(command.Positional[arguments], command.Positional[arguments].Name)
	default:
		for _, child := range command.Children {
			if !child.Hidden {
				lines = append(lines, child.Name+"\t"+child.Help+"\n")
			}
		}
	}
	return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return line != files && !strings.HasPrefix(line, last) }), "")
}

// flagWithValue returns the flag that a word names. It returns nil unless that flag exists and takes a value.
func flagWithValue(command *kong.Node, word string) *kong.Flag {
	for _, flag := range slices.Concat(command.AllFlags(false)...) {
		if word == "--"+flag.Name && !flag.IsBool() {
			return flag
		}
	}
	return nil
}

// values returns the lines for the value of a flag or an argument. placeholder is its name in the help.
func values(v *kong.Value, placeholder string) (lines []string) {
	if slices.Contains([]string{"file", "dir", "path"}, strings.ToLower(placeholder)) {
		return []string{files}
	}
	for _, choice := range v.EnumSlice() {
		if choice != "" {
			lines = append(lines, choice+"\t\n")
		}
	}
	return lines
}

// CompletionScript returns the script for bash, zsh, or fish, and "" for another shell.
func CompletionScript(shell string) string {
	return map[string]string{"bash": bash, "zsh": zsh, "fish": fish}[shell]
}

const bash = `# bash completion for onced:  source <(onced completion bash)
_onced() {
    local words=() joined= word i current=${COMP_WORDS[COMP_CWORD]}
    # Bash splits words at = and :, so --nodes=http://n1:8480 arrives in seven parts.
    for ((i = 1; i <= COMP_CWORD; i++)); do
        word=${COMP_WORDS[i]}
        if ((i > 1)) && [[ $joined || $word == [=:] ]]; then
            words[${#words[@]} - 1]+=$word
        else
            words+=("--word=$word")
        fi
        joined=
        [[ $word != [=:] ]] || joined=1
    done
    COMPREPLY=()
    while IFS=$'\t' read -r word _; do
        if [[ $word == :files ]]; then
            while IFS= read -r word; do COMPREPLY+=("$word"); done < <(compgen -f -- "${current#=}")
        else
            COMPREPLY+=("$word")
        fi
    done < <("${COMP_WORDS[0]/#\~/$HOME}" completion bash "${words[@]}" 2>/dev/null)
}
complete -o filenames -F _onced onced
`

const zsh = `#compdef onced
# zsh completion for onced:  source <(onced completion zsh)
_onced() {
    local -a typed lines
    typed=("${(@Q)words[2,CURRENT-1]}" "$PREFIX")
    lines=(${(f)"$(${~words[1]} completion zsh "${(@)typed/#/--word=}" 2>/dev/null)"})
    compset -P 1 '--*='
    if [[ $lines[1] == :files ]]; then
        _files
    else
        lines=("${(@)${(@)lines%$'\t'}/$'\t'/:}")
        _describe onced lines
    fi
}
if [[ $funcstack[1] == _onced ]]; then
    _onced "$@"
else
    compdef _onced onced
fi
`

const fish = `# fish completion for onced:  onced completion fish | source
function __onced_complete
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l program (string replace -r '^~' $HOME -- $words[1])
    set -l lines ($program completion fish --word=$words[2..] --word="$current" 2>/dev/null)
    set -l flag (string match -r -- '^--[^=]*=' "$current")
    if test "$lines[1]" = :files
        set lines (__fish_complete_path (string replace -r -- '^--[^=]*=' '' "$current"))
    end
    string join \n -- "$flag"$lines
end
complete -c onced -f -a '(__onced_complete)'
`
