package securitycmd

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/security/scram"
)

func passwordFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "password-file", Usage: "read the password from `FILE`, or - for stdin; with " +
			"--generate, write the password to this new file"},
		&cli.BoolFlag{Name: "generate", Usage: "generate a random password and show it once"},
		&cli.StringFlag{Name: "mechanism", Usage: "`NAME`: SCRAM mechanism: SCRAM-SHA-256 or SCRAM-SHA-512 (default " +
			"for a new user: both)"},
		&cli.IntFlag{Name: "iterations", Usage: "`N`: SCRAM iteration count, from 4096 to 16384 (default: unchanged, " +
			"or 4096 for a new credential)"},
	}
}

// wantedCredentials returns the SCRAM credentials to set. They include every mechanism that the
// user already has, so that none keeps the old password.
func wantedCredentials(c *cli.Context, have ops.Credentials) (ops.Credentials, error) {
	iterations := c.Int("iterations")
	if c.IsSet("iterations") && (iterations < scram.MinIterations || iterations > scram.MaxIterations) {
		return nil, exit.Usagef("--iterations must be from %d to %d", scram.MinIterations, scram.MaxIterations)
	}
	named, known := scram.ParseMechanism(strings.ToUpper(c.String("mechanism")))
	if c.IsSet("mechanism") && !known {
		return nil, exit.Usagef("--mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512; PLAIN authentication uses the " +
			"SCRAM-SHA-512 credential")
	}
	want := have.ForNewPassword()
	if known {
		want = ops.Credentials{named: scram.MinIterations}
		maps.Copy(want, have)
	}
	for m := range want {
		want[m] = cmp.Or(int32(iterations), want[m])
	}
	return want, nil
}

func newPassword(s *ui.Session, c *cli.Context) (password string, err error) {
	switch file := c.String("password-file"); {
	case c.Bool("generate"):
		password = rand.Text()
		if file != "" {
			err = writePassword(file, password)
		}
	case file != "":
		password, err = s.ReadPassword(file)
	default:
		password, err = s.AskNewPassword(c.Context)
	}
	if err == nil && password == "" {
		err = exit.Usagef("the password is empty")
	}
	return password, err
}

// writePassword writes a password to a new file. It never replaces a file, which may hold the only
// copy of a password in use.
func writePassword(file, password string) error {
	if file == "-" {
		return exit.Usagef("--generate cannot be used with --password-file -; omit --password-file to print the password")
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return passwordFileExists(file)
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, password)
	return errors.Join(err, f.Sync(), f.Close())
}

func passwordFileExists(file string) error {
	return &exit.Error{
		Status: exit.Conflict, Text: file + " already exists", Advice: "specify a new file, or omit --generate to use the " +
			"password in this file",
	}
}

// checkPasswordFile returns the error that newPassword would return, but writes nothing and does
// not read stdin.
func checkPasswordFile(s *ui.Session, c *cli.Context) error {
	file := c.String("password-file")
	if file == "" || file == "-" {
		return nil
	}
	if !c.Bool("generate") {
		_, err := newPassword(s, c)
		return err
	}
	if _, err := os.Lstat(file); err == nil {
		return passwordFileExists(file)
	}
	return nil
}
