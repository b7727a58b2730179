package backup

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
)

func TestNoObjectContainsASecretSetting(t *testing.T) {
	const jaas, harmless = "listener.name.a.plain.sasl.jaas.config", "log.retention.ms"
	one := metadata.Resource{Type: metadata.ResourceBroker, Name: "1"}
	all := metadata.Resource{Type: metadata.ResourceBroker}
	inBubble(t, func(r *testCluster) {
		r.apply(metadata.SetConfigs{Resource: one, Set: map[string]string{jaas: "hunter2", "ssl.keystore.key": "hunter2"}})
		r.apply(metadata.SetConfigs{Resource: all, Set: map[string]string{
			"plugin.login": "hunter2", "metric.reporters": "https://a:hunter2@b", harmless: "5", metadata.LevelSetting: "3",
		}})
		r.apply(metadata.AlterMirror{Name: "m", Header: &metadata.MirrorHeader{
			SourceID: "s", Settings: map[string]string{"sasl.oauthbearer.extension.key": "hunter2"},
		}})
		r.write(data, false)
		r.backUp()
		term, err := r.controller().controllerTerm()
		r.must(errors.Join(err, term.writeInterim(r.t.Context())))
		points := 0
		r.must(r.store.List(r.t.Context(), "", func(o objstore.Object) error {
			if strings.HasSuffix(o.Name, ".point") {
				points++
			}
			content, err := r.store.Get(r.t.Context(), o.Name)
			if bytes.Contains(content, []byte("hunter2")) {
				t.Errorf("%s holds a secret", o.Name)
			}
			return err
		}))
		if points != 2 {
			t.Errorf("want a backup and an interim one, got %d", points)
		}

		const want = "[" + jaas + " of broker 1 metric.reporters of broker default plugin.login of broker default " +
			"ssl.keystore.key of broker 1] map[karst.cluster.level:3 log.retention.ms:5] 1"
		for _, head := range r.backups() {
			content, err := r.store.Get(r.t.Context(), archive.BackupKey(head.Name))
			r.must(err)
			p, err := archive.DecodeBackup(head.Name, content)
			r.must(err)
			if got := fmt.Sprint(p.OmittedSecrets(), p.Image.Configs(all), metadata.MirrorsOf(p.Image).Len()); got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		}
		live := r.image()
		if m, _ := metadata.MirrorsOf(live).Get("m"); len(m.Settings) != 1 || len(live.Configs(one)) != 2 {
			t.Error("the cluster has lost its secrets")
		}
	})
}
