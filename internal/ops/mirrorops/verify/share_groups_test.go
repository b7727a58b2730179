package verify

import (
	"io"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/mirror/sourcecluster"
)

func TestProcessedShareRecordsAreChangesAndErrorsAreUnknown(t *testing.T) {
	workers, unread := sourcecluster.NewGroup("workers", true), sourcecluster.NewGroup("unread", true)
	workers.Finished, unread.Err = map[string]int64{"jobs": 3, "drained": 0, "no-lag": -1}, io.EOF
	found := append(processedRecordFindings([]*sourcecluster.Group{workers, unread}), missingPermission("the ACLs", "Describe"))
	const want = `topic jobs: after a failback, share group "workers" would receive about 3 already processed records again on the source`
	changes, unknown := splitChanges(found)
	if len(changes) != 1 || !strings.HasPrefix(changes[0], want) || len(unknown) != 3 {
		t.Errorf("changes %q, unknown %q", changes, unknown)
	}
}
