package health

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/files"
)

func TestCauseOfADirectoryProblemDoesNotRepeatThePath(t *testing.T) {
	for want, err := range map[string]error{
		syscall.EIO.Error():          &files.OfflineError{Dir: "/data", Err: syscall.EIO},
		syscall.ENOSPC.Error():       &files.FullError{Dir: "/data", Err: syscall.ENOSPC},
		"the disk is not responding": &files.StallError{Dir: "/data", After: time.Minute},
	} {
		if got := dirCause(kctlmsg.DirProblem{Path: "/data", Reason: err.Error()}); !strings.HasPrefix(got, want) {
			t.Errorf("the cause of %q is %q, want %q", err, got, want)
		}
	}
}
