package ui

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
)

// Any input may be a terminal or a pipe, even if it is given as a file name. Opening or reading it
// can block indefinitely, and there is no portable way to cancel that. The call therefore runs in a
// goroutine, which is abandoned on an interrupt, since the process is about to exit.

// interruptibly returns the result of call, or context.Canceled as soon as stop is closed.
func interruptibly[T any](stop <-chan struct{}, call func() (T, error)) (none T, _ error) {
	if isClosed(stop) {
		return none, context.Canceled
	}
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = call()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-stop:
		return none, context.Canceled
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// interruptibleReader is a reader whose blocked reads return when stop is closed.
type interruptibleReader struct {
	io.ReadCloser
	stop <-chan struct{}
	buf  []byte // an abandoned read must not write to the caller's memory
}

func (in *interruptibleReader) Read(p []byte) (int, error) {
	if len(in.buf) < len(p) {
		in.buf = make([]byte, len(p))
	}
	buf := in.buf[:len(p)]
	n, err := interruptibly(in.stop, func() (int, error) { return in.ReadCloser.Read(buf) })
	return copy(p, buf[:n]), err
}

// Open opens a file, or stdin for "-". Its reads fail with context.Canceled once stop is closed.
func (s *Session) Open(stop <-chan struct{}, file string) (io.ReadCloser, error) {
	if file == "-" {
		return &interruptibleReader{ReadCloser: io.NopCloser(s.In), stop: stop}, nil
	}
	f, err := interruptibly(stop, func() (*os.File, error) { return os.Open(file) })
	if err != nil {
		return nil, err
	}
	return &interruptibleReader{ReadCloser: f, stop: stop}, nil
}

// Stdin returns the standard input. Its reads fail on an interrupt.
func (s *Session) Stdin() io.Reader {
	return &interruptibleReader{ReadCloser: io.NopCloser(s.In), stop: s.Interrupt}
}

// ReadFile is os.ReadFile for a name that a user has given. A blocked read returns when stop is
// closed. A regular file is read even then, since a clean shutdown may need it.
func ReadFile(stop <-chan struct{}, file string) ([]byte, error) {
	if info, err := os.Stat(file); err != nil || info.Mode().IsRegular() {
		return os.ReadFile(file)
	}
	return interruptibly(stop, func() ([]byte, error) { return os.ReadFile(file) })
}

// ReadLine reads the user's reply to a prompt. It returns "" at the end of the input.
func (s *Session) ReadLine() (string, error) {
	line, err := bufio.NewReader(s.Stdin()).ReadString('\n')
	if errors.Is(err, context.Canceled) {
		s.Info("") // the shell's prompt gets a line of its own
		return "", err
	}
	return line, nil
}
