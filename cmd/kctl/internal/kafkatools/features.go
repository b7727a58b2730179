package kafkatools

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func featuresTool() Tool {
	return Tool{
		name: "kafka-features", usage: "describe, upgrade, downgrade or disable features (Kafka-compatible)", operands: true,
		about: "Compatible with the Apache Kafka tool of the same name. In Karst, feature levels are determined by " +
			"the software version. Upgrading to a level below the current one succeeds but has no effect, and any " +
			"other change is rejected.",
		options: commonOptions(
			toolOption{"feature", valueOption, "feature as `NAME=LEVEL`, or only NAME for disable; repeatable"},
			toolOption{"metadata", valueOption, "`VERSION` for metadata.version, such as 4.4-IV2"},
			toolOption{"release-version", valueOption, "`VERSION`; same as --metadata; other features are not changed"},
			toolOption{"unsafe", switchOption, "allow a downgrade that loses metadata"},
			toolOption{"dry-run", switchOption, "validate the change without applying it"},
			toolOption{"node-id", valueOption, "`ID` of the broker to describe"},
			bootstrapController,
		),
		examples: []string{
			"kctl kafka-features --bootstrap-server localhost:9092 describe",
			"kctl kafka-features --bootstrap-server localhost:9092 upgrade --feature transaction.version=2 --dry-run",
		},
		run: func(a *toolCall) error {
			return a.dispatch(subcommands{
				"describe": describeFeatures, "upgrade": updateFeatures, "downgrade": updateFeatures, "disable": updateFeatures,
			})
		},
	}
}

const (
	metadataVersion    = "metadata.version"
	firstMetadataLevel = 7
)

// metadataLevels are the names of the levels of metadata.version, from firstMetadataLevel on.
var metadataLevels = []string{
	"3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2", "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3",
	"3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0", "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
	"4.4-IV0", "4.4-IV1", "4.4-IV2",
}

func featureLevelName(feature string, level int16) string {
	if i := int(level) - firstMetadataLevel; feature == metadataVersion && i >= 0 && i < len(metadataLevels) {
		return metadataLevels[i]
	}
	return fmt.Sprint(level)
}

// metadataLevel parses the name of a metadata.version level. A bare release, such as "4.0", means
// the last level of that release.
func metadataLevel(version string) (int16, error) {
	for i, name := range slices.Backward(metadataLevels) {
		if release, _, _ := strings.Cut(name, "-"); version == name || strings.HasPrefix(version+".", release+".") {
			return int16(firstMetadataLevel + i), nil
		}
	}
	return 0, exit.Usagef("Unknown metadata.version '%s'. Supported metadata.version are: %s", version, strings.Join(metadataLevels, ", "))
}

func describeFeatures(ctx context.Context, a *toolCall, l *admin.Client) error {
	var to kmsg.Requestor = l.Kafka
	if a.has("node-id") {
		id, err := requiredNumber[int32](a, "node-id")
		if err != nil {
			return err
		}
		to = l.Kafka.Broker(int(id))
	}
	resp, err := apiVersionsRequest(a.s).RequestWith(ctx, to)
	if err != nil {
		return err
	}
	finalized := map[string]int16{}
	for _, f := range resp.FinalizedFeatures {
		finalized[f.Name] = f.MaxVersionLevel
	}
	slices.SortFunc(resp.SupportedFeatures, func(a, b kmsg.ApiVersionsResponseSupportedFeature) int { return cmp.Compare(a.Name, b.Name) })
	for _, f := range resp.SupportedFeatures {
		a.print("Feature: %-40s  SupportedMinVersion: %-15s  SupportedMaxVersion: %-15s  FinalizedVersionLevel: %-15s  Epoch: %d", f.Name,
			featureLevelName(f.Name, f.MinVersion), featureLevelName(f.Name, f.MaxVersion), featureLevelName(f.Name, finalized[f.Name]),
			resp.FinalizedFeaturesEpoch)
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

// wantedFeatureLevels reads the features to change.
func (a *toolCall) wantedFeatureLevels(verb string) (map[string]int16, error) {
	levels, given := map[string]int16{}, properties{}
	for _, f := range a.values["feature"] {
		if verb == "disable" {
			f += "=0"
		}
		name, text, _ := strings.Cut(f, "=")
		level, err := strconv.ParseInt(text, 10, 16)
		if err != nil {
			return nil, exit.Usagef("--feature %s: expected NAME=LEVEL, or NAME to disable", name)
		}
		a.put(given, "feature", name, text)
		levels[name] = int16(level)
	}
	if version := a.firstValue("release-version", "metadata"); version != "" {
		level, err := metadataLevel(version)
		if err != nil {
			return nil, err
		}
		levels[metadataVersion] = level
	}
	if len(levels) == 0 {
		return nil, exit.Usagef("You must specify at least one feature to %s", verb)
	}
	return levels, nil
}

func updateFeatures(ctx context.Context, a *toolCall, l *admin.Client) error {
	verb := a.action
	levels, err := a.wantedFeatureLevels(verb)
	if err != nil {
		return err
	}
	const upgrade, safeDowngrade, unsafeDowngrade = 1, 2, 3
	kind := int8(safeDowngrade)
	if verb == "upgrade" {
		kind = upgrade
		if err := dropLowerLevels(ctx, a, l, levels); err != nil || len(levels) == 0 {
			return err
		}
	} else if a.has("unsafe") {
		kind = unsafeDowngrade
	}
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.ValidateOnly = a.has("dry-run")
	for _, name := range slices.Sorted(maps.Keys(levels)) {
		req.FeatureUpdates = append(req.FeatureUpdates, kmsg.UpdateFeaturesRequestFeatureUpdate{
			Feature: name, MaxVersionLevel: levels[name], UpgradeType: kind,
		})
	}
	resp, err := req.RequestWith(ctx, l.Kafka)
	if err != nil {
		return err
	}
	return reportFeatures(a, verb, levels, resp)
}

// dropLowerLevels removes the features whose current level is already higher from an upgrade.
// Runbooks enable a feature with the level of the Kafka release for which they were written.
func dropLowerLevels(ctx context.Context, a *toolCall, l *admin.Client, levels map[string]int16) error {
	resp, err := apiVersionsRequest(a.s).RequestWith(ctx, l.Kafka)
	if err != nil {
		return err
	}
	for _, f := range resp.FinalizedFeatures {
		if wanted := levels[f.Name]; wanted > 0 && wanted < f.MaxVersionLevel {
			a.print("%s was not changed: its current level %s is higher than the requested level %s.", f.Name,
				featureLevelName(f.Name, f.MaxVersionLevel), featureLevelName(f.Name, wanted))
			delete(levels, f.Name)
		}
	}
	return nil
}

func reportFeatures(a *toolCall, verb string, levels map[string]int16, resp *kmsg.UpdateFeaturesResponse) error {
	errs := map[string]error{}
	for _, r := range resp.Results {
		errs[r.Feature] = exit.KafkaError(r.ErrorCode, r.ErrorMessage)
	}
	done, notDone, failed := "was", "Could not", 0
	if a.has("dry-run") {
		done, notDone = "can be", "Can not"
	}
	for _, name := range slices.Sorted(maps.Keys(levels)) {
		to := ""
		if verb != "disable" {
			to = fmt.Sprint(" to ", levels[name])
		}
		if err := cmp.Or(errs[name], exit.KafkaError(resp.ErrorCode, resp.ErrorMessage)); err != nil {
			a.print("%s %s %s%s. %s", notDone, verb, name, to, kafkaText(err))
			failed++
		} else {
			a.print("%s %s %sd%s.", name, done, verb, to)
		}
	}
	if failed > 0 {
		return toolError("%d out of %d operation(s) failed.", failed, len(levels))
	}
	return nil
}
