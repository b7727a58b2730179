package backupcmd

import (
	"strings"
	"testing"
)

func TestAccessAdviceForDirectoryStoreMentionsOwnership(t *testing.T) {
	got := adviceForAccess("file:///share/karst", []string{"read access to the directory"})
	if !strings.Contains(got, "same uid") || strings.Contains(got, "grant") {
		t.Error(got)
	}
}
