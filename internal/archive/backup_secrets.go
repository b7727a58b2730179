package archive

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// A backup contains no secret setting, and no setting of a mirror. Backup.Encode removes them, so
// that no code that writes backups can forget to. They are not encrypted instead, and are omitted
// even from an encrypted store: a restore brings back neither mirrors nor per-broker settings, so
// they would never be used, and an old secret would stay in the store until the backups expire.
//
// The names of the settings are kept, so that a restore can report which are missing. They are
// stored as keys of Backup.Defaults, of which every release reads only the names that it knows.

// omittedSecretPrefix is the prefix of such a key. It begins with a space, so it cannot be the name
// of a setting.
const omittedSecretPrefix = " left out "

// removeSecrets replaces the backup's image by one without secrets.
func (p *Backup) removeSecrets() {
	im, defaults := p.Image.WithoutMirrorSettings(), map[string]string{}
	maps.Copy(defaults, p.Defaults)
	for r := range p.Image.ConfigResources() {
		if r.Type != metadata.ResourceBroker {
			continue // other resources take only known options, of which none is secret
		}
		var secrets []string
		for name, value := range p.Image.Configs(r) {
			if !metadata.IsLevelSetting(name) && config.MayBeSecret(name, value) {
				secrets = append(secrets, name)
				defaults[omittedSecretPrefix+name+" of broker "+cmp.Or(r.Name, "default")] = ""
			}
		}
		if len(secrets) > 0 {
			im = im.WithoutSettings(r, secrets)
		}
	}
	p.Image, p.Defaults = im, defaults
}

// OmittedSecrets lists the settings that were omitted from the backup because they are secret, each
// as "NAME of broker ID". The id of the cluster-wide settings is "default".
func (p *Backup) OmittedSecrets() (settings []string) {
	for _, key := range slices.Sorted(maps.Keys(p.Defaults)) {
		if setting, ok := strings.CutPrefix(key, omittedSecretPrefix); ok {
			settings = append(settings, setting)
		}
	}
	return settings
}
