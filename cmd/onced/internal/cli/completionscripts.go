package cli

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
