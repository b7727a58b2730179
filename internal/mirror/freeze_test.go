package mirror

import (
	"strings"
	"testing"
)

func TestFreezeAdviceUsesPrefixesThatExcludeRejectedTopics(t *testing.T) {
	tried := strings.Fields("_s _schemas _schemas.2 a1 a2 a3 a4 a5 a6 a7 a8 b")
	got := FreezeRejections{"_schemas": "no"}.Explain(newFakeCluster(t).target().Mirror, tried)
	if want := `kctl mirror cutover old --freeze --topics '_s,_schemas\..*,a.*,b.*'`; !strings.Contains(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}
