package broker

import "testing"

func TestPrivateRequestsHaveNames(t *testing.T) {
	for label, want := range map[string]string{
		"Private10070": "KarstDescribeArchive", "Fetch": "Fetch", "Private19999": "Private19999",
	} {
		if got := RequestName(label); got != want {
			t.Errorf("%s is called %s, want %s", label, got, want)
		}
	}
}
