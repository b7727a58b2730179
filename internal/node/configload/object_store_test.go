package configload

import (
	"fmt"
	"strings"
	"testing"
)

const pluginFile = `remote.log.storage.system.enable=true
rsm.config.storage.s3.bucket.name=acme
rsm.config.key.prefix=kafka/
rsm.config.storage.s3.region=eu-west-1
rsm.config.storage.aws.access.key.id=AKIDHIDDEN
rsm.config.storage.aws.secret.access.key=hunter2
`

func TestUpgradeDoesNotStartUsingTieringPluginBucket(t *testing.T) {
	const data, derived = "KARST_DATA=/d", "s3://acme/kafka/ eu-west-1 hunter2 /d/store-from-rsm-config true 0"
	for name, c := range map[string]struct {
		loadCase
		want string
	}{
		"the first start":  {loadCase{env: data}, derived},
		"its restart":      {loadCase{env: data, dirs: "/d/raft /d/store-from-rsm-config"}, derived},
		"a release's data": {loadCase{env: data, dirs: "/d/raft"}, "    false 1"},
		"with karst.store": {
			loadCase{env: data + " KARST_STORE=s3://other", dirs: "/d/raft"}, "s3://other eu-west-1 hunter2  true 0",
		},
	} {
		c.file = pluginFile
		l, err := Load(c.options(t))
		if err != nil {
			t.Fatal(name, err)
		}
		s, shown := l.Broker.Store, &strings.Builder{}
		got := fmt.Sprintln(s.URL, s.Region, s.SecretKey, s.MarkerFile, l.Static[tieringOption], len(l.Broker.Outdated))
		if got != c.want+"\n" {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
		_, _ = fmt.Fprint(shown, l.Print(shown), l.Entries, l.Warnings)
		if strings.Contains(shown.String(), "hunter2") || strings.Contains(shown.String(), "AKIDHIDDEN") {
			t.Errorf("%s shows a secret: %s", name, shown)
		}
	}
}

func TestSettingsThatRequireObjectStore(t *testing.T) {
	const old, store = "KARST_DATA=/d", "karst.store=file:///s\n"
	runCases(t, []loadCase{
		{name: "backup", file: "karst.backup=true", wantErr: []string{"set karst.store (--store)"}},
		{name: "with a store", file: store + "karst.backup=true", want: "remote.log.storage.system.enable=true"},
		{name: "half a login", file: store + "karst.store.access.key=a", wantErr: []string{"must be set together"}},
		{name: "a comment", file: "karst.store=s3://acme/k # ours", wantErr: []string{"write karst.store=s3://acme/k "}},
		{name: "local above total", file: store + "log.local.retention.ms=8d", wantErr: []string{"more than retention.ms"}},
		{
			name: "the plug-in's encryption", file: pluginFile + "rsm.config.encryption.enabled=true",
			wantErr: []string{"set karst.store.key"},
		},
		{
			name: "a release checked nothing", env: old, dirs: "/d/raft", warned: []string{"log.local.retention.ms"},
			file: "log.local.retention.ms=6M\nlog.local.retention.bytes=lots\nlog.remote.copy.lag.ms=-7\n" +
				"log.remote.copy.lag.bytes=x\nremote.log.manager.task.interval.ms=0",
			want: "log.local.retention.ms=-2",
		},
	})
}

func TestCredentialsInObjectStoreURLAreHidden(t *testing.T) {
	for _, file := range []string{
		"karst.store=s3://id:hunter2@acme/k", "karst.store=s3://acme?secret=hunter2 # ours",
		"karst.store=s3://acme\nkarst.store.endpoint=https://id:hunter2@s3.example.org",
	} {
		l, err := Load(loadCase{file: file}.options(t))
		if shown := fmt.Sprint(err, l.Entries, l.Warnings); err == nil || strings.Contains(shown, "hunter2") {
			t.Errorf("%s: %s", file, shown)
		}
	}
}

func TestObjectStoreKeyFileIsListedAsSecret(t *testing.T) {
	for value, want := range map[string]string{"/key": "[/key]", strings.Repeat("01", 32): "[]"} {
		l, err := Load(loadCase{env: "KARST_STORE_KEY=" + value, dirs: "/key"}.options(t))
		if err != nil || fmt.Sprint(l.Broker.SecretFiles) != want {
			t.Errorf("%s: %+v, %v", value, l.Broker, err)
		}
	}
}
