package archive

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// A backup holds no secret setting, and no setting of a mirror. Backup.Encode leaves them out, so no
// writer of backups can forget it. They are not sealed instead, and not kept in an encrypted store
// either: a restore brings back neither mirrors nor the settings of single brokers, so they would
// be stored for no use, and would outlast their change by the retention of the backups.
//
// The names of the settings stay, so that a restore can say what it lacks. They are keys of
// Backup.Defaults, where every release reads only the names that it knows.

// omittedSecretPrefix begins such a key. It begins with a blank, so it is no setting's name.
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

// OmittedSecrets lists the settings that the backup lacks because they are secret, each as "NAME of
// broker ID". The id of the settings for all brokers is "default".
func (p *Backup) OmittedSecrets() (settings []string) {
	for _, key := range slices.Sorted(maps.Keys(p.Defaults)) {
		if setting, ok := strings.CutPrefix(key, omittedSecretPrefix); ok {
			settings = append(settings, setting)
		}
	}
	return settings
}
