package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops/operr"
)

// ConfigAlteration is one setting that is changed.
type ConfigAlteration struct {
	Resource ConfigResource
	Key      string
	From, To *string
	Op       kmsg.IncrementalAlterConfigOp
	Status   string
}

// DeletesUnknownSetting reports whether the change deletes a setting that does not exist for its
// resource type. It is always false for brokers, which accept any setting for the sake of plug-ins.
func (a ConfigAlteration) DeletesUnknownSetting() bool {
	scope := a.Resource.Scope()
	_, known := config.Lookup(scope, a.Key)
	return !known && scope != 0 && scope != config.ScopeBroker && a.To == nil && a.From == nil
}

// Set returns the changes that give each of the keys the value.
func (r ConfigResource) Set(value string, keys ...string) (changes []ConfigAlteration) {
	for _, key := range keys {
		changes = append(changes, ConfigAlteration{Resource: r, Key: key, To: &value, Op: kmsg.IncrementalAlterConfigOpSet})
	}
	return changes
}

// Unset returns the changes that restore the defaults of the keys.
func (r ConfigResource) Unset(keys ...string) (changes []ConfigAlteration) {
	for _, key := range keys {
		changes = append(changes, ConfigAlteration{Resource: r, Key: key, Op: kmsg.IncrementalAlterConfigOpDelete})
	}
	return changes
}

// CheckValueSizes returns INVALID_CONFIG for a value that is too long. A broker would return the
// same error, but the client library cannot send it such a value.
func CheckValueSizes(changes []ConfigAlteration) error {
	return operr.ForEachJoinErrors(changes, func(a ConfigAlteration) error {
		if err := config.CheckValueSize(a.Key, *cmp.Or(a.To, new(""))); err != nil {
			return operr.Wrap(a.Resource.String(), operr.WithMessage(kerr.InvalidConfig, err.Error()))
		}
		return nil
	})
}

// AlterOptions control AlterConfigs. Dry only validates. NoWait returns before the change is visible on all brokers.
type AlterOptions struct{ Dry, NoWait bool }

// AlterConfigs changes settings. It returns the changes of the resources that the brokers have
// accepted.
func AlterConfigs(ctx context.Context, c Client, changes []ConfigAlteration, o AlterOptions) ([]ConfigAlteration, error) {
	if err := CheckValueSizes(changes); err != nil {
		return nil, err
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = o.Dry
	wanted, pending := wantedValues(changes), map[ConfigResource][]ConfigAlteration{}
	for _, a := range changes {
		pending[a.Resource] = append(pending[a.Resource], a)
	}
	for _, a := range changes {
		if own := pending[a.Resource]; own != nil {
			pending[a.Resource], req.Resources = nil, append(req.Resources, AlterConfigsResource(a.Resource, own))
		}
	}
	responses, unsent := alterConfigsInChunks(ctx, c.Kafka, *req)
	accepted := map[ConfigResource]bool{}
	err := operr.ForEachJoinErrors(responses, func(r kmsg.IncrementalAlterConfigsResponseResource) error {
		res := ConfigResource{Kind: r.ResourceType, Name: r.ResourceName}
		if r.ErrorCode == 0 {
			accepted[res] = true
			return nil
		}
		return operr.Wrap(res.String(),
			nameHint(operr.FromCode(r.ErrorCode, r.ErrorMessage), res.Scope(), slices.Sorted(maps.Keys(wanted[res]))))
	})
	done := slices.DeleteFunc(slices.Clone(changes), func(a ConfigAlteration) bool { return !accepted[a.Resource] })
	c.warnOfMisspelling(done)
	if o.Dry || o.NoWait || unsent != nil {
		return done, operr.Join(unsent, err)
	}
	return done, cmp.Or(err, c.WaitForConfigAlterations(ctx, done))
}

// alterConfigsInChunks stops at the first request that fails, and returns the responses received
// until then.
func alterConfigsInChunks(ctx context.Context, to kmsg.Requestor, req kmsg.IncrementalAlterConfigsRequest,
) (responses []kmsg.IncrementalAlterConfigsResponseResource, _ error) {
	size := func(r kmsg.IncrementalAlterConfigsRequestResource) int {
		n := TopicWireSize(r.ResourceName, len(r.Configs))
		for _, c := range r.Configs {
			n += len(*cmp.Or(c.Value, new("")))
		}
		return n
	}
	for _, some := range SplitIntoChunks(req.Resources, size) {
		req.Resources = some
		resp, err := req.RequestWith(ctx, to)
		if err != nil {
			return responses, err
		}
		responses = append(responses, resp.Resources...)
	}
	return responses, nil
}

// warnOfMisspelling warns of deletions of unknown settings, which brokers accept without an error.
func (c Client) warnOfMisspelling(changes []ConfigAlteration) {
	for _, a := range changes {
		if !a.DeletesUnknownSetting() {
			continue
		}
		if near := config.SuggestOptionName(a.Resource.Scope(), a.Key); near != "" {
			c.Warn("%s has no setting %s; did you mean %s?", a.Resource, a.Key, near)
		} else {
			c.Warn("%s has no setting %s", a.Resource, a.Key)
		}
	}
}

// WaitForConfigAlterations waits until every broker shows the changed settings.
func (c Client) WaitForConfigAlterations(ctx context.Context, changes []ConfigAlteration) error {
	for r, want := range wantedValues(changes) {
		if err := c.WaitForConfigs(ctx, r, want); err != nil {
			return err
		}
	}
	return nil
}

func wantedValues(changes []ConfigAlteration) map[ConfigResource]map[string]*string {
	wanted := map[ConfigResource]map[string]*string{}
	for _, a := range changes {
		if wanted[a.Resource] == nil {
			wanted[a.Resource] = map[string]*string{}
		}
		wanted[a.Resource][a.Key] = a.To
	}
	return wanted
}

func AlterConfigsResource(r ConfigResource, changes []ConfigAlteration) kmsg.IncrementalAlterConfigsRequestResource {
	res := kmsg.NewIncrementalAlterConfigsRequestResource()
	res.ResourceType, res.ResourceName = r.Kind, r.Name
	for _, a := range changes {
		if a.Resource == r {
			cfg := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
			cfg.Name, cfg.Op, cfg.Value = a.Key, a.Op, a.To
			res.Configs = append(res.Configs, cfg)
		}
	}
	return res
}

// FillPreviousValues records the previous values. They stay unset if the user may not describe the
// resource.
func FillPreviousValues(ctx context.Context, c Client, r ConfigResource, changes []ConfigAlteration) error {
	rows, err := c.ConfigRows(ctx, r, nil)
	if err != nil {
		if operr.IsDenied(err) {
			return nil
		}
		return err
	}
	for i := range changes {
		for _, row := range rows {
			if changes[i].Resource == r && row.Key == changes[i].Key && row.Source == r.Source() {
				changes[i].From = cmp.Or(row.Value, new(HiddenValue))
			}
		}
	}
	return nil
}

// nameHint adds a spelling suggestion to the error.
func nameHint(err error, scope config.Scope, keys []string) error {
	for _, k := range keys {
		o, known := config.Lookup(scope, k)
		if known && o.Update == config.UpdateReadOnly && errors.Is(err, kerr.InvalidRequest) {
			return &operr.Error{Err: err, Advice: readOnlyAdvice(o)}
		}
		if !known && scope != 0 {
			if near := config.SuggestOptionName(scope, k); near != "" {
				return &operr.Error{Err: err, Advice: fmt.Sprintf("unknown setting %s; did you mean %s?", k, near)}
			}
		}
	}
	return err
}

// readOnlyAdvice suggests an equivalent dynamic setting if there is one, and otherwise a restart.
func readOnlyAdvice(o config.Option) string {
	for _, name := range o.Synonyms {
		if other, _ := config.Lookup(o.Scope, name); other.Update != config.UpdateReadOnly {
			return fmt.Sprintf("set %s instead, which is equivalent and takes effect immediately", name)
		}
	}
	return fmt.Sprintf("%s cannot be changed dynamically; set it in the broker's configuration file or environment, "+
		"and restart the broker", o.Name)
}
