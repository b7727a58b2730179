package mirrorconfig

import (
	"testing"

	"github.com/karstlog/karst/internal/mirror"
)

func TestMirrorMakerFileNeverCopiesClusterOrWildcardACLs(t *testing.T) {
	for _, filter := range []string{"", "topics=.*", "topics=.*\ntopics.exclude=__.*"} {
		if settings, messages := read(sameNames + filter); !mirror.CopiesOnlyExclusiveACLs(settings) {
			t.Errorf("with %q the settings are %q: %s", filter, settings, messages)
		}
	}
}
