package managedkafka

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// A config change that the service rejects must not reach the topic. The proxy therefore replaces
// the topic's name in the request with another name of the same length.
const schemas, divertedSchemas = "_schemas", "_refused"

func (s *Service) divertSchemasAlter(key int16, request []byte) []byte {
	if s.fixedSchemas && (key == kmsg.IncrementalAlterConfigs.Int16() || key == kmsg.AlterConfigs.Int16()) {
		return bytes.ReplaceAll(request, []byte(schemas), []byte(divertedSchemas))
	}
	return request
}

func rejectDivertedAlter(name *string, code *int16, message **string) {
	if *name == divertedSchemas {
		*name, *code, *message = schemas, kerr.TopicAuthorizationFailed.Code, nil
	}
}

func (s *Service) rewriteResponse(resp kmsg.Response) {
	switch r := resp.(type) {
	case *kmsg.ApiVersionsResponse:
		r.ApiKeys = s.supportedAPIs(r.ApiKeys)
	case *kmsg.MetadataResponse:
		if s.clusterID != "" {
			r.ClusterID = new(s.clusterID)
		}
	case *kmsg.DescribeClusterResponse:
		r.ClusterID = cmp.Or(s.clusterID, r.ClusterID)
	case *kmsg.ListGroupsResponse:
		r.Groups = slices.DeleteFunc(r.Groups, func(g kmsg.ListGroupsResponseGroup) bool {
			return s.noEmptyGroups && g.GroupState == "Empty"
		})
	case *kmsg.DescribeConfigsResponse:
		for i := range r.Resources {
			s.rewriteConfigs(&r.Resources[i])
		}
	case *kmsg.IncrementalAlterConfigsResponse:
		for i := range r.Resources {
			rejectDivertedAlter(&r.Resources[i].ResourceName, &r.Resources[i].ErrorCode, &r.Resources[i].ErrorMessage)
		}
	case *kmsg.AlterConfigsResponse:
		for i := range r.Resources {
			rejectDivertedAlter(&r.Resources[i].ResourceName, &r.Resources[i].ErrorCode, &r.Resources[i].ErrorMessage)
		}
	case *kmsg.DescribeClientQuotasResponse:
		if s.noQuotasOrUsers {
			r.ErrorCode, r.Entries = kerr.ClusterAuthorizationFailed.Code, nil
		}
	case *kmsg.DescribeUserSCRAMCredentialsResponse:
		if s.noQuotasOrUsers {
			r.ErrorCode, r.Results = kerr.ClusterAuthorizationFailed.Code, nil
		}
	case *kmsg.DescribeACLsResponse:
		for i := range r.Resources {
			s.rewriteACLs(&r.Resources[i])
		}
	}
}

func (s *Service) supportedAPIs(all []kmsg.ApiVersionsResponseApiKey) (kept []kmsg.ApiVersionsResponseApiKey) {
	for _, k := range all {
		if highest, ok := s.maxVersion(k.ApiKey); ok {
			k.MaxVersion = min(k.MaxVersion, highest)
			kept = append(kept, k)
		}
	}
	return kept
}

func (s *Service) rewriteConfigs(r *kmsg.DescribeConfigsResponseResource) {
	type setting = kmsg.DescribeConfigsResponseResourceConfig
	isTopic := r.ResourceType == kmsg.ConfigResourceTypeTopic
	r.Configs = slices.DeleteFunc(r.Configs, func(c setting) bool {
		return strings.HasPrefix(c.Name, "karst.") || s.visibleConfigs != "" && !slices.Contains(strings.Fields(s.visibleConfigs), c.Name)
	})
	if !isTopic && s.noBrokerSettings {
		r.ErrorCode = kerr.InvalidRequest.Code
	}
	if !isTopic || r.ErrorCode != 0 {
		return
	}
	for pair := range strings.FieldsSeq(s.defaults) {
		name, value, _ := strings.Cut(pair, "=")
		c := setting{Name: name, Value: &value, Source: kmsg.ConfigSourceDefaultConfig}
		if i := slices.IndexFunc(r.Configs, func(c setting) bool { return c.Name == name }); i < 0 {
			r.Configs = append(r.Configs, c)
		} else if r.Configs[i].Source != kmsg.ConfigSourceDynamicTopicConfig {
			r.Configs[i] = c
		}
	}
}

func (s *Service) rewriteACLs(r *kmsg.DescribeACLsResponseResource) {
	escape := strings.NewReplacer(".", `\.`, "-", `\-`).Replace
	if s.escapedACLs && r.ResourceType == kmsg.ACLResourceTypeTopic {
		r.ResourceName = escape(r.ResourceName)
	}
	for i, a := range r.ACLs {
		if s.escapedACLs {
			r.ACLs[i].Principal = escape(a.Principal)
		} else if s.numberedUsers && a.Principal != "User:*" {
			r.ACLs[i].Principal = "User:" + strconv.Itoa(int(crc32.ChecksumIEEE([]byte(a.Principal))%9e6+1e6))
		}
	}
}

// rewriteFetch rewrites the batches of a fetch response, and returns the size of those that remain.
func (s *Service) rewriteFetch(ctx context.Context, r *kmsg.FetchResponse) int64 {
	had, has := 0, 0
	for _, t := range r.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			had += len(p.RecordBatches)
			p.RecordBatches = s.rewriteBatches(p.RecordBatches)
			has += len(p.RecordBatches)
		}
	}
	if had > 0 && has == 0 {
		timeutil.Sleep(ctx.Done(), 100*time.Millisecond) // a broker with nothing to send would have waited
	}
	return int64(has)
}

func (s *Service) rewriteBatches(rest []byte) []byte {
	const lengthAt, epochAt, magicAt = 8, 12, 16
	kept := []byte{}
	for len(rest) > magicAt {
		b := rest[:min(len(rest), epochAt+int(binary.BigEndian.Uint32(rest[lengthAt:])))]
		rest = rest[len(b):]
		if s.noEpochs {
			binary.BigEndian.PutUint32(b[epochAt:], 1<<32-1)
		}
		if !s.hiddenBatches || !bytes.Contains(b, []byte(HiddenBatchContent)) {
			kept = append(kept, b...)
		}
	}
	return kept
}
