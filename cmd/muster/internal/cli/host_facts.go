package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func hostFactsCommand() command {
	return command{
		use:   "facts HOST",
		short: "Show a host's facts, or review the facts that are waiting for approval",
		long: `Show the facts that a host's agent reports about its operating system, hardware and addresses.

A machine can report any name and any facts. If new facts would give the host a secret that it
doesn't have yet, the host keeps its previous facts until someone with the deploy permission reviews
and approves the new ones.`,
		example: `  muster host facts web1
  muster host facts Prod/db2 --review
  muster host facts Prod/db2 --approve 5c1e9a07b2d43f605c1e9a07b2d43f60`,
		flags: atFlag,
		run: func(s *session) error {
			op, err := s.onDocument("host.inventory.documents.show", model.DocumentFacts)
			if err != nil {
				return err
			}

			return showDocument(s, op)
		},
		variants: []command{
			{
				when:  "review",
				short: "show the facts that are waiting for approval instead",
				route: "host.facts.review.show",
				send:  printFactReview,
			},
			decideFacts("approve", "approve the facts in this `REVIEW`, and deliver the secrets that "+
				"depend on them", waitsForHost),
			decideFacts("reject", "reject the facts in this `REVIEW`, so that the host keeps its previous facts", waitsNot),
		},
	}
}

// decideFacts returns the variant of "muster host facts" for the verb "approve" or "reject".
func decideFacts(verb, help string, waits waiting) command {
	return command{
		when:  verb,
		verb:  verb,
		route: "host.facts.review." + verb,
		waits: waits,
		flags: func(f *pflag.FlagSet) { f.String(verb, "", help) },
		request: func(s *session, op *client.Op) error {
			op.Query.Set("review", s.text(verb))
			return nil
		},
	}
}

// printFactReview prints a review. The machine has chosen the names and values of its claims, so they are quoted.
func printFactReview(s *session, op client.Op) error {
	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintDocument(doc)
	}

	var review model.FactReview
	if err := json.Unmarshal(doc, &review); err != nil {
		return fmt.Errorf("read the review: %w", err)
	}

	if review.State == model.ReviewAccepted {
		s.note("No facts of this host are waiting for approval.")
		return nil
	}

	state := string(review.State)
	if review.RejectedBy != "" {
		state += " by " + review.RejectedBy
	}

	var out strings.Builder
	fmt.Fprintf(&out, "Review %s: %s\n", review.ID, output.OneLine(state))
	fmt.Fprintf(&out, "New secrets: %s\n", output.OneLine(cmp.Or(strings.Join(review.Secrets, ", "), "none")))
	fmt.Fprintf(&out, "New roles: %s\n", output.OneLine(cmp.Or(strings.Join(review.Roles, ", "), "none")))
	for _, claim := range review.Claims {
		fmt.Fprintf(&out, "  %s: %q -> %q\n", output.OneLine(claim.Name), claim.Accepted, claim.Reported)
	}

	_, err = io.WriteString(s.out.W, out.String())
	s.note("If the machine is what it claims to be, run: muster host facts %s --approve %s",
		model.ShellWord(op.Params["env"]+"/"+op.Params["host"]), review.ID)
	return err
}
