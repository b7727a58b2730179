package mirror

import (
	"maps"
	"testing"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// The image has neither a level nor a founding level, like that of an early release.
func TestShareGroupSettingsAreCopiedIntoAnOldCluster(t *testing.T) {
	values := map[string]string{config.ShareRetryBackoffKey: "1000", "share.delivery.count.limit": "7"}
	source := GroupSettings{Group: "g", Values: Present(values)}
	change, skipped := source.SyncCommand(controller.View{Image: metadata.EmptyImage()})
	if !maps.Equal(change.Set, values) || len(skipped) > 0 {
		t.Errorf("sets %v, and skips %q", change.Set, skipped)
	}
}
