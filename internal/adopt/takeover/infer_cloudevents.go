package takeover

import (
	"regexp"
	"slices"
	"strings"

	"outbox-relay/config"
)

// The headers of https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/bindings/kafka-protocol-binding.md
const (
	attributePrefix = "ce_"
	versionHeader   = "ce_specversion"
	timeHeader      = "ce_time"
	contentHeader   = "content-type"
)

func isEventHeader(name string) bool {
	return strings.HasPrefix(name, attributePrefix) || strings.EqualFold(name, contentHeader)
}

// areCloudEvents reports whether all records are CloudEvents 1.0 in binary mode.
func (s *sample) areCloudEvents() bool {
	versions := s.sent(headerPart + versionHeader)
	return versions.constant() && string(versions[0]) == "1.0"
}

// areStructuredEvents reports whether the records seem to be CloudEvents in structured mode.
func (s *sample) areStructuredEvents() bool {
	return slices.ContainsFunc(membersOf(s.sent(valuePart)[:1]), func(m member) bool { return m.step == ".specversion" })
}

// useCloudEvents turns the rule's headers into the options of the preset, if that can send them. spread has the names
// of the headers that come from a JSON object.
func (in *inference) useCloudEvents(spread []string) {
	if in.areStructuredEvents() {
		in.note("The records are CloudEvents in structured mode.")
	}
	if !in.areCloudEvents() {
		return
	}

	rule, ok := in.withCloudEvents(in.rule)
	if !ok || slices.ContainsFunc(spread, isEventHeader) {
		in.note("The records are CloudEvents. The rule lists their headers, because preset: cloudevents would differ.")
		return
	}
	in.rule = rule
	in.note("The records are CloudEvents.")
	if rule.Timestamp != "" {
		in.note("timestamp sets ce_time, to the millisecond, and also the time from which Kafka's retention counts.")
	}
}

func (s *sample) withCloudEvents(rule config.Table) (_ config.Table, ok bool) {
	headers, e := rule.Headers, &rule.CloudEvents
	rule.Preset, rule.Headers, e.Mode = config.PresetCloudEvents, nil, "binary"
	options := map[string]*string{
		"ce_id": &e.ID, "ce_source": &e.Source, "ce_type": &e.Type, "ce_subject": &e.Subject, "ce_dataschema": &e.DataSchema,
	}

	for _, h := range headers {
		sent := s.sent(headerPart + h.Name)
		switch {
		case !isEventHeader(h.Name):
			rule.Headers = append(rule.Headers, h)
		case h.Name == versionHeader:
		case options[h.Name] != nil:
			*options[h.Name] = h.Value
		case h.Name == contentHeader && h.Value == string(sent[0]): // the option is no template
			e.DataContentType = h.Value
		case h.Name == timeHeader:
			if rule.Timestamp = s.timestampColumn(sent); rule.Timestamp == "" {
				return rule, false
			}
		case extensionHeader.MatchString(h.Name) && h.Name != "ce_datacontenttype":
			e.Extensions = append(e.Extensions, config.Header{Name: h.Name[len(attributePrefix):], Value: h.Value})
		default:
			return rule, false
		}
	}
	return rule, e.ID != "" && e.Source != "" && e.Type != "" && rule.Key != ""
}

var extensionHeader = regexp.MustCompile(`^ce_[a-z0-9]{1,20}$`)

// timestampColumn returns the column from which the preset would take the sent times, or "".
func (s *sample) timestampColumn(sent texts) string {
	for _, t := range s.times(sent) {
		if !t.isMember && !t.hasOffset && !t.column.Type.IsCharacter() && !sent.hasNull() {
			return t.column.Name
		}
	}
	return ""
}
