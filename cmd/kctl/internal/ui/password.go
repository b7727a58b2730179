package ui

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// ReadPassword reads a file of one line, or stdin for "-".
func (s *Session) ReadPassword(file string) (string, error) {
	text, err := s.ReadText(file)
	password := strings.TrimRight(string(text), "\r\n")
	if strings.ContainsAny(password, "\r\n") {
		return "", exit.Usagef("%s has multiple lines; it must contain only the password", InputDisplayName(file))
	}
	return password, err
}

// AskNewPassword reads a password twice from the terminal, without echo.
func (s *Session) AskNewPassword(ctx context.Context) (string, error) {
	in, ok := s.In.(*os.File)
	if !ok || !isTerminal(in) {
		return "", exit.Usagef("stdin is not a terminal; use --password-file FILE (- for stdin) or --generate")
	}
	state, err := term.MakeRaw(int(in.Fd())) // Ctrl-C then arrives as input, so the echo is always restored
	if err != nil {
		return "", err
	}
	defer func() { _ = term.Restore(int(in.Fd()), state) }()
	terminal := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{s.Stdin(), s.Stderr}, "")
	var typed [2]string
	for i, prompt := range []string{"New password: ", "Confirm password: "} {
		if typed[i], err = terminal.ReadPassword(prompt); err != nil || ctx.Err() != nil {
			return "", context.Canceled
		}
	}
	if typed[0] != typed[1] {
		return "", errors.New("the passwords do not match; nothing was changed")
	}
	return typed[0], nil
}
