package config

import (
	"strings"
	"testing"
)

func TestNotifyURLsAreValidatedAndHiddenInErrors(t *testing.T) {
	for address, valid := range map[string]bool{
		"https://chat.test/s3cret?key=a%3D&b=c\n": true, "http://user:s3cret@[::1]:8080": true,
		"chat.test/s3cret": false, "ftp://chat.test/s3cret": false, "https:///s3cret": false,
		`"https://chat.test/s3cret"`: false, "https://chat.test:99999/s3cret": false,
		"https://chat.test/s3cret%zz": false, "https://chat.test/s3cret/${TOKEN}": false,
		"https://a.test/s3cret,https://b.test/": false, "https://a.test/s3cret\nhttps://b.test/": false,
	} {
		for _, name := range []string{NotifyURLKey, HeartbeatURLKey} {
			p := parser{layers: &Layers{Static: map[string]string{name: address}}, scope: ScopeBroker}
			p.notify()
			if (p.err == nil) != valid || !valid && strings.Contains(p.err.Error(), "s3cret") {
				t.Errorf("%s=%q: %v", name, address, p.err)
			}
		}
	}
}
