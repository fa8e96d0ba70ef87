//go:build e2e

package cli

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// completers contains, for each shell, the arguments that load the file "script" and print the completions of $TYPED.
var completers = map[string][]string{
	// The words are split as readline splits them.
	"bash": {"--norc", "-uc", `source ./script
		typed=${TYPED//=/ = }
		read -ra COMP_WORDS <<<"${typed//:/ : }"
		[[ $TYPED != *' ' ]] || COMP_WORDS+=('')
		COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
		read -ra registered < <(complete -p onced)
		"${registered[-2]}"
		printf '%s\n' "${COMPREPLY[@]}"`},
	"fish": {"--no-config", "-c", `source ./script; complete -C $TYPED | string replace -r -- '^--[a-z-]*=' ''; true`},
	// zsh completes only in a terminal. A wrapper of compadd writes the matches to a file.
	"zsh": {"-fc", `zmodload zsh/zpty
		print -r -- 'autoload -U compinit; compinit -C; source ./script
			compadd() {
				local -a found
				(( ${@[(I)-[OAD]]} )) || { builtin compadd -O found "$@"; print -rl -- $found >>matches }
				builtin compadd "$@"
			}
			type-and-exit() { BUFFER=$TYPED; CURSOR=$#BUFFER; zle complete-word; BUFFER=exit; zle accept-line }
			zle -N zle-line-init type-and-exit' >.zshrc
		print >matches
		zpty shell ZDOTDIR=. zsh -di
		while zpty -r shell _; do :; done
		print -rl -- ${(uf)"$(<matches)"}`},
}

func TestCompletion(t *testing.T) {
	for shell, args := range completers {
		t.Run(shell, func(t *testing.T) {
			testenv.Programs(t, shell)
			t.Parallel()
			dir := t.TempDir()
			script, stderr, code := rig.Invoke(t, nil, "completion", shell)
			if code != rig.ExitDone {
				t.Fatalf("exit code %d: %s", code, stderr)
			}
			for name, content := range map[string]string{"script": script, "node.yaml": ""} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			for typed, want := range map[string]string{
				"onced ke":                                    "keys",
				"onced keys ":                                 "allow check erase forget get list resolve resume",
				"onced keys list --sta":                       "--state",
				"onced keys list --state ":                    "completed expired in_progress unknown",
				"onced keys list --all --state=unk":           "unknown",
				"onced keys list --tenant get --state unk":    "unknown",
				"onced bench --nodes=http://a:1 --output jso": "json",
				"onced serve --config nod":                    "node.yaml",
				"onced serve --config=nod":                    "node.yaml",
				"onced restore nod":                           "node.yaml",
				"onced completion ":                           "bash fish zsh",
				"onced completion bash ":                      "",
				"onced completion --":                         "--help",
				"onced keys get ":                             "",
				"onced routes --outp":                         "--output",
				"onced routes --output j":                     "json",
			} {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				cmd := exec.CommandContext(ctx, shell, args...)
				cmd.Dir = dir
				cmd.Env = []string{"TYPED=" + typed, "HOME=" + dir, "TERM=xterm", "PATH=" + filepath.Dir(rig.Binary) + ":" + os.Getenv("PATH")}
				out, err := cmd.CombinedOutput()
				cancel()
				var got []string
				for line := range strings.Lines(string(out)) {
					word, _, _ := strings.Cut(line, "\t")
					got = append(got, strings.Fields(word)...)
				}
				if slices.Sort(got); err != nil || strings.Join(got, " ") != want {
					t.Errorf("%q: got %q (%v), want %q", typed, out, err, want)
				}
			}
		})
	}
}

func TestCompletionOfUnknownShell(t *testing.T) {
	if stdout, stderr, code := rig.Invoke(t, nil, "completion", "tcsh"); code != rig.ExitRefused || stdout != "" || !strings.Contains(stderr, "fish") {
		t.Errorf("exit code %d, output %q, error %q", code, stdout, stderr)
	}
}
