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
	// Entries has the origin of each item or field of a value with additions, if the caller may read all their owners.
	Entries []EntryOrigin `json:"entries,omitempty"`
	// Way lists the paths through which a link or references lead to the value.
	Way []string `json:"way"`
	// Unused is true if nothing else in the organization refers to the key. It is computed only on request.
	Unused  bool   `json:"unused,omitempty"`
	Similar string `json:"similar,omitempty"` // if it is unused: the most similar key
}

// EntryOrigin says which setting has contributed an item of a list or a field of a map.
type EntryOrigin struct {
	Entry string `json:"entry"` // its name or key; otherwise its value, or its position if the value may be secret
	From  string `json:"from"`  // path of the setting
}

// Candidate is a setting or default that may apply.
type Candidate struct {
	From     string          `json:"from"`                                     // path of its owner, or of the parameter
	Kind     string          `json:"kind" enum:"simple,link,property,default"` // simple, link, property, default
	Value    json.RawMessage `json:"value,omitempty"`                          // any JSON
	Link     string          `json:"link,omitempty"`                           // the setting that it refers to
	Property string          `json:"property,omitempty"`                       // the property that it refers to
	Add      bool            `json:"add,omitempty"`                            // it extends the inherited value
	Final    bool            `json:"final"`                                    // nearer levels cannot override it
	Counts   bool            `json:"counts"`                                   // it applies, alone or with additions
	Why      string          `json:"why,omitempty"`                            // why it does not apply
	Hidden   bool            `json:"hidden,omitempty"`                         // the caller may not see its value
}
