package configload

import (
	"path/filepath"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/configprovider"
)

const (
	storeOption   = "karst.store"
	tieringOption = "remote.log.storage.system.enable"
	pluginPrefix  = "rsm.config."
)

// pluginOptions are the settings of Aiven's plug-in for Kafka that mean the same as one of Karst's.
var pluginOptions = [...]struct{ plugin, own string }{
	{"storage.s3.region", "karst.store.region"},
	{"storage.s3.endpoint.url", "karst.store.endpoint"},
	{"storage.aws.access.key.id", "karst.store.access.key"},
	{"storage.aws.secret.access.key", "karst.store.secret.key"},
}

// translateStore derives karst.store from the settings of the tiered storage plug-in, and Kafka's
// switch for tiering from karst.store. It returns the marker file that must record that the store
// was derived.
//
// Earlier releases ignored those settings, and an upgrade must not begin to use a bucket. So a
// broker that has data derives its store only if it did so at its first startup.
func (l *misreadChecker) translateStore() (marker string) {
	if !l.has(storeOption) && l.isTrue(tieringOption) {
		marker = filepath.Join(l.dataDir(), "store-from-rsm-config")
		if l.existing && !l.host.exists(marker) || !l.derivePluginStore() {
			marker = ""
		}
	}
	if !l.has(storeOption) {
		l.ignoreTiering()
		return ""
	}
	if l.has(tieringOption) && !l.isTrue(tieringOption) {
		l.warn("has no effect when karst.store is set; enable tiered storage per topic with remote.storage.enable",
			tieringOption)
	}
	l.derive(tieringOption, "", "from "+storeOption)
	l.rewrite(tieringOption, "true")
	for _, o := range pluginOptions {
		if name := pluginPrefix + o.plugin; l.has(name) && !l.has(o.own) {
			l.derive(o.own, l.value(name), "from "+name)
			l.markUsed(name)
			if l.has(configprovider.ProvidersSetting) {
				secrets{l.loader}.resolve(secrets{l.loader}.resolver(), l.raw[o.own])
			}
		}
	}
	if name := pluginPrefix + "encryption.enabled"; l.isTrue(name) && !l.has("karst.store.key") {
		l.rejectWith("Karst does not use the tiered storage plug-in's encryption keys, so objects would not be "+
			"encrypted; set karst.store.key", name)
	}
	return marker
}

func (l *misreadChecker) derivePluginStore() bool {
	const bucket, prefix = pluginPrefix + "storage.s3.bucket.name", pluginPrefix + "key.prefix"
	if l.has(bucket) {
		l.derive(storeOption, "s3://"+l.value(bucket)+"/"+l.value(prefix), "from "+bucket)
		l.markUsed(bucket, prefix)
	}
	return l.has(storeOption)
}

// ignoreTiering ignores the tiering settings of a broker without an object store. Earlier releases
// neither checked nor used these settings, so a bad value must not stop their upgrade.
func (l *misreadChecker) ignoreTiering() {
	for _, name := range l.names() {
		if !isAboutStore(name) {
			continue
		}
		o, known := config.Lookup(config.ScopeBroker, name)
		switch {
		case !known || o.Treatment != config.SupportFull:
			continue
		case (name == tieringOption || name == "karst.backup") && l.isTrue(name):
			l.reportMisreadValue(config.ProblematicSetting{
				Name: name, Reason: "no object store is configured, so all records stay on the local disks",
				Fix: "set karst.store (--store), or set " + name + "=false",
			})
			l.rewrite(name, "false")
		case o.Check(l.value(name)) != nil && !strings.HasPrefix(name, "karst."):
			l.rejectIfNewBroker(o.Check(l.value(name)).Error(), name)
			l.rewrite(name, o.Default)
		}
	}
}

func isAboutStore(name string) bool {
	return strings.HasPrefix(name, "remote.log.") || strings.HasPrefix(name, "log.local.") ||
		strings.HasPrefix(name, "log.remote.") || name == "karst.backup"
}
