package provider

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/config"
)

func TestKeyErrorAdvisesKeepingTheExistingKey(t *testing.T) {
	_, err := Open(config.ObjectStore{URL: "file:///store", Key: t.TempDir() + "/missing"}, objstore.Options{})
	if !strings.Contains(fmt.Sprint(err), "use the cluster's existing key") {
		t.Errorf("a missing file: %v", err)
	}
	if advice := adviceForKey(fs.ErrPermission); strings.Contains(advice, "openssl") || !strings.Contains(advice, "chown") {
		t.Errorf("another user's file: %s", advice)
	}
}
