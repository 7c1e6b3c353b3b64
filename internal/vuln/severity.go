package vuln

import (
	"slices"
	"strings"

	cvss30 "github.com/pandatix/go-cvss/30"
	cvss31 "github.com/pandatix/go-cvss/31"
	cvss40 "github.com/pandatix/go-cvss/40"
)

// Severity rates a vulnerability. A greater value is worse.
type Severity uint8

// The severities. An unrated vulnerability may be serious, so it ranks above those that are known not to be.
const (
	Unimportant Severity = iota
	Low
	Unrated
	Medium
	High
	Critical
)

// Severities returns all severities, the worst first.
func Severities() []Severity { return []Severity{Critical, High, Medium, Unrated, Low, Unimportant} }

// String returns the severity's name.
func (s Severity) String() string {
	return [...]string{"unimportant", "low", "unrated", "medium", "high", "critical"}[s]
}

// severityNamed returns the severity that a distribution calls name, or Unrated.
func severityNamed(name string) Severity {
	switch strings.ToLower(strings.TrimRight(name, "*")) {
	case "critical":
		return Critical
	case "high", "important":
		return High
	case "medium", "moderate":
		return Medium
	case "low":
		return Low
	case "unimportant", "negligible":
		return Unimportant
	}

	return Unrated
}

// severityOf returns the distribution's own rating of a package in a record, or else the rating of its CVSS vector.
func severityOf(r *osvRecord, a *osvAffected) Severity {
	scores := slices.Concat(a.Severity, r.Severity)
	names := []string{a.Specific.Urgency, a.Specific.UbuntuPriority}
	for _, s := range scores {
		names = append(names, s.Score) // Ubuntu has its priority here
	}

	// AlmaLinux and Rocky Linux have summaries like "Important: openssh security update".
	if prefix, _, ok := strings.Cut(r.Summary, ": "); ok {
		names = append(names, prefix)
	}

	for _, name := range names {
		if severity := severityNamed(name); severity != Unrated {
			return severity
		}
	}

	for _, s := range scores {
		if severity := severityOfVector(s.Score); severity != Unrated {
			return severity
		}
	}

	return Unrated
}

// severityOfVector returns the rating of a vector of CVSS 3 or 4, or Unrated.
func severityOfVector(vector string) Severity {
	var score float64
	if v, err := cvss31.ParseVector(vector); err == nil {
		score = v.BaseScore()
	} else if v, err := cvss30.ParseVector(vector); err == nil {
		score = v.BaseScore()
	} else if v, err := cvss40.ParseVector(vector); err == nil {
		score = v.Score()
	}

	rating, _ := cvss31.Rating(score) // the score is in range, and 0 has no rating
	return severityNamed(rating)
}
