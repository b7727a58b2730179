package proc

import "time"

// Status waits until the process ends by itself, and returns its exit status.
func (b *Broker) Status() int {
	b.t.Helper()
	select {
	case <-b.run.ended:
	case <-time.After(patience):
		b.t.Fatalf("the broker did not end within %s", patience)
	}
	return b.run.cmd.ProcessState.ExitCode()
}
