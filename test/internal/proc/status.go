package proc

import "time"

// AwaitExit waits until the process ends by itself, and returns its exit status.
func (b *Broker) AwaitExit() int {
	b.t.Helper()
	select {
	case <-b.run.ended:
	case <-time.After(processTimeout):
		b.t.Fatalf("the broker did not end within %s", processTimeout)
	}
	return b.run.cmd.ProcessState.ExitCode()
}
