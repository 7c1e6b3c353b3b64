package model

import "encoding/json"

// Explanation explains the effective value of a setting.
type Explanation struct {
	Key    string          `json:"key"`              // key of the setting
	Value  json.RawMessage `json:"value,omitempty"`  // absent if there is none, or if Hidden
	From   string          `json:"from,omitempty"`   // path of the owner, or of the parameter for a default
	Schema json.RawMessage `json:"schema,omitempty"` // JSON Schema of the value
	Secret bool            `json:"secret"`           // the value is secret
	Hidden bool            `json:"hidden,omitempty"` // the caller may not read the owner
	// Problem explains why a templated default has no value, or why the value differs from the property that the setting
	// refers to.
	Problem string `json:"problem,omitempty"`
	// Candidates are all settings of the key that may apply, nearest first, and the parameter's default.
	Candidates []Candidate `json:"candidates"`
	// Way lists the paths through which a link or references lead to the value.
	Way []string `json:"way"`
	// Unused is true if nothing else in the organization refers to the key. It is computed only on request.
	Unused  bool   `json:"unused,omitempty"`
	Similar string `json:"similar,omitempty"` // if it is unused: the most similar key
}

// Candidate is a setting or default that may apply.
type Candidate struct {
	From     string          `json:"from"`                                     // path of its owner, or of the parameter
	Kind     string          `json:"kind" enum:"simple,link,property,default"` // simple, link, property, default
	Value    json.RawMessage `json:"value,omitempty"`                          // any JSON
	Link     string          `json:"link,omitempty"`                           // the setting that it refers to
	Property string          `json:"property,omitempty"`                       // the property that it refers to
	Final    bool            `json:"final"`                                    // nearer levels cannot override it
	Counts   bool            `json:"counts"`                                   // it is the one that applies
	Why      string          `json:"why,omitempty"`                            // why it does not apply
	Hidden   bool            `json:"hidden,omitempty"`                         // the caller may not see its value
}
