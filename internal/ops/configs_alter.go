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

// Alteration is one setting that is changed.
type Alteration struct {
	Resource Resource
	Key      string
	From, To *string
	Op       kmsg.IncrementalAlterConfigOp
	Status   string
}

// DeletesNothing reports whether the change deletes a setting that does not exist for its resource
// type. It is always false for brokers, which accept any setting for the sake of plug-ins.
func (a Alteration) DeletesNothing() bool {
	scope := a.Resource.Scope()
	_, known := config.Lookup(scope, a.Key)
	return !known && scope != 0 && scope != config.ScopeBroker && a.To == nil && a.From == nil
}

// Set returns the changes that give each of the keys the value.
func (r Resource) Set(value string, keys ...string) (changes []Alteration) {
	for _, key := range keys {
		changes = append(changes, Alteration{Resource: r, Key: key, To: &value, Op: kmsg.IncrementalAlterConfigOpSet})
	}
	return changes
}

// Unset returns the changes that restore the defaults of the keys.
func (r Resource) Unset(keys ...string) (changes []Alteration) {
	for _, key := range keys {
		changes = append(changes, Alteration{Resource: r, Key: key, Op: kmsg.IncrementalAlterConfigOpDelete})
	}
	return changes
}

// CheckValueSizes returns INVALID_CONFIG for a value that is too long. A broker would return the
// same error, but the client library cannot send it such a value.
func CheckValueSizes(changes []Alteration) error {
	return operr.ForEach(changes, func(a Alteration) error {
		if err := config.CheckSize(a.Key, *cmp.Or(a.To, new(""))); err != nil {
			return operr.Wrap(a.Resource.String(), operr.WithMessage(kerr.InvalidConfig, err.Error()))
		}
		return nil
	})
}

// AlterOptions control AlterConfigs. Dry only validates. NoWait returns before the change is visible on all brokers.
type AlterOptions struct{ Dry, NoWait bool }

// AlterConfigs changes settings. It returns the changes of the resources that the brokers have
// accepted.
func AlterConfigs(ctx context.Context, c Client, changes []Alteration, o AlterOptions) ([]Alteration, error) {
	if err := CheckValueSizes(changes); err != nil {
		return nil, err
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = o.Dry
	wanted, pending := wantedValues(changes), map[Resource][]Alteration{}
	for _, a := range changes {
		pending[a.Resource] = append(pending[a.Resource], a)
	}
	for _, a := range changes {
		if own := pending[a.Resource]; own != nil {
			pending[a.Resource], req.Resources = nil, append(req.Resources, AlterResource(a.Resource, own))
		}
	}
	responses, unsent := alterConfigsInChunks(ctx, c.Kafka, *req)
	accepted := map[Resource]bool{}
	err := operr.ForEach(responses, func(r kmsg.IncrementalAlterConfigsResponseResource) error {
		res := Resource{Kind: r.ResourceType, Name: r.ResourceName}
		if r.ErrorCode == 0 {
			accepted[res] = true
			return nil
		}
		return operr.Wrap(res.String(),
			nameHint(operr.FromCode(r.ErrorCode, r.ErrorMessage), res.Scope(), slices.Sorted(maps.Keys(wanted[res]))))
	})
	done := slices.DeleteFunc(slices.Clone(changes), func(a Alteration) bool { return !accepted[a.Resource] })
	c.warnOfMisspelling(done)
	if o.Dry || o.NoWait || unsent != nil {
		return done, operr.Join(unsent, err)
	}
	return done, cmp.Or(err, c.WaitForAlterations(ctx, done))
}

// alterConfigsInChunks stops at the first request that fails, and returns the responses received
// until then.
func alterConfigsInChunks(ctx context.Context, to kmsg.Requestor, req kmsg.IncrementalAlterConfigsRequest,
) (responses []kmsg.IncrementalAlterConfigsResponseResource, _ error) {
	size := func(r kmsg.IncrementalAlterConfigsRequestResource) int {
		n := TopicSize(r.ResourceName, len(r.Configs))
		for _, c := range r.Configs {
			n += len(*cmp.Or(c.Value, new("")))
		}
		return n
	}
	for _, some := range Chunks(req.Resources, size) {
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
func (c Client) warnOfMisspelling(changes []Alteration) {
	for _, a := range changes {
		if !a.DeletesNothing() {
			continue
		}
		if near := config.Suggest(a.Resource.Scope(), a.Key); near != "" {
			c.Warn("%s has no setting %s; did you mean %s?", a.Resource, a.Key, near)
		} else {
			c.Warn("%s has no setting %s", a.Resource, a.Key)
		}
	}
}

// WaitForAlterations waits until every broker shows the changed settings.
func (c Client) WaitForAlterations(ctx context.Context, changes []Alteration) error {
	for r, want := range wantedValues(changes) {
		if err := c.WaitForConfigs(ctx, r, want); err != nil {
			return err
		}
	}
	return nil
}

func wantedValues(changes []Alteration) map[Resource]map[string]*string {
	wanted := map[Resource]map[string]*string{}
	for _, a := range changes {
		if wanted[a.Resource] == nil {
			wanted[a.Resource] = map[string]*string{}
		}
		wanted[a.Resource][a.Key] = a.To
	}
	return wanted
}

func AlterResource(r Resource, changes []Alteration) kmsg.IncrementalAlterConfigsRequestResource {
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

// FillPrevious records the previous values. They stay unset if the user may not describe the
// resource.
func FillPrevious(ctx context.Context, c Client, r Resource, changes []Alteration) error {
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
				changes[i].From = cmp.Or(row.Value, new(Hidden))
			}
		}
	}
	return nil
}

// nameHint adds a spelling suggestion to the error.
func nameHint(err error, scope config.Scope, keys []string) error {
	for _, k := range keys {
		o, known := config.Lookup(scope, k)
		if known && o.Update == config.ReadOnly && errors.Is(err, kerr.InvalidRequest) {
			return &operr.Error{Err: err, Advice: readOnlyAdvice(o)}
		}
		if !known && scope != 0 {
			if near := config.Suggest(scope, k); near != "" {
				return &operr.Error{Err: err, Advice: fmt.Sprintf("unknown setting %s; did you mean %s?", k, near)}
			}
		}
	}
	return err
}

// readOnlyAdvice suggests an equivalent dynamic setting if there is one, and otherwise a restart.
func readOnlyAdvice(o config.Option) string {
	for _, name := range o.Synonyms {
		if other, _ := config.Lookup(o.Scope, name); other.Update != config.ReadOnly {
			return fmt.Sprintf("set %s instead, which is equivalent and takes effect immediately", name)
		}
	}
	return fmt.Sprintf("%s cannot be changed dynamically; set it in the broker's configuration file or environment, "+
		"and restart the broker", o.Name)
}
