// Package drift has the rules for what people do about drift: adopt it into the description, waive it, or ask about it.
// The rules for the reports of agents are in fsm/rules/agents. See DESIGN.md.
package drift
