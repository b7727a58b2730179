package packaging

import (
	"maps"
	"strings"
	"testing"
)

func TestChartConfiguresTheObjectStore(t *testing.T) {
	t.Parallel()
	r := render(t, "chart", "--set-json",
		`store={"url":"s3://acme/karst","endpoint":"https://s3.example.org","region":"r1","role":true,`+
			`"credentials":{"existingSecret":"s3"},"ca":{"existingSecret":"s3"},"key":{"existingSecret":"seal"}},`+
			`backup={"enabled":true,"interval":"5m"},serviceAccountName="brokers"`)
	r.secrets["s3"] = map[string]string{"access.key": "id", "secret.key": "secret", "ca.crt": "authority"}
	r.secrets["seal"] = map[string]string{"store.key": "key"}
	pod, got := r.pods(t)[r.host(1)], map[string]string{}
	for name, path := range pod.Environment {
		for _, volume := range pod.Volumes {
			if source, target, _ := strings.Cut(volume, ":"); strings.HasPrefix(path, target+"/") {
				got[name] = read(t, source+strings.TrimPrefix(path, target))
			}
		}
	}
	want := map[string]string{
		"KARST_STORE_ACCESS_KEY_FILE": "id", "KARST_STORE_SECRET_KEY_FILE": "secret", "KARST_STORE_CA": "authority",
		"KARST_STORE_KEY_FILE": "key",
	}
	if account := r.set.Spec.Template.Spec.ServiceAccountName; !maps.Equal(got, want) || account != "brokers" {
		t.Errorf("files by variable: %v, want %v; service account %q", got, want, account)
	}
	for _, line := range []string{
		"karst.store=s3://acme/karst", "karst.store.endpoint=https://s3.example.org", "karst.store.region=r1",
		"karst.store.credentials=role", "karst.backup=true", "karst.backup.interval.ms=5m",
	} {
		contains(t, r.config.Data["server.properties"], line+"\n")
	}
}

func TestChartMountsTheObjectStoreDirectory(t *testing.T) {
	t.Parallel()
	r := render(t, "chart", "--set-json", `store={"url":"file:///mnt/karst","existingClaim":"nfs"}`)
	claims := map[string]string{}
	for _, v := range r.set.Spec.Template.Spec.Volumes {
		for _, m := range r.container().VolumeMounts {
			if m.Name == v.Name && v.PersistentVolumeClaim != nil && !m.ReadOnly {
				claims[m.MountPath] = v.PersistentVolumeClaim.ClaimName
			}
		}
	}
	if !maps.Equal(claims, map[string]string{"/mnt/karst": "nfs"}) {
		t.Errorf("claims by path: %v", claims)
	}
}
