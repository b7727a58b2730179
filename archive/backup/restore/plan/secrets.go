package plan

import (
	"fmt"
	"strings"
)

// maxSecretsListed bounds the length of the warning, which is saved in the metadata.
const maxSecretsListed = 50

// warnAboutSecrets names the secret settings that the old cluster had, and that no backup holds.
func (p *planner) warnAboutSecrets() {
	settings := p.Source.Main().OmittedSecrets()
	if more := len(settings) - maxSecretsListed; more > 0 {
		settings = append(settings[:maxSecretsListed], fmt.Sprintf("and %d more", more))
	}
	if len(settings) > 0 {
		p.warnf("", "A backup holds no secret settings. Set these again if you need them: %s.",
			strings.Join(settings, ", "))
	}
}
