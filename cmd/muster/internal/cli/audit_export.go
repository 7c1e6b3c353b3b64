package cli

import (
	"fmt"
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/record/auditexport"
	"github.com/muster-hq/muster/fsm/model"
)

// maxPrintedProblems limits the problems that "muster audit verify" prints. A wrong key causes one for each file.
const maxPrintedProblems = 50

func auditKeyCommand() command {
	return command{
		use:   "key",
		short: "Print the public key that verifies exported audit records",
		run:   printAuditKey,
		long: `Print the public key that verifies the records that the cluster sends to its audit-url. Save the key
once, in a place where the administrators of the cluster and of the bucket can't replace it.`,
		example: "  muster audit key > audit.pem",
	}
}

func printAuditKey(s *session) error {
	status, err := s.cl.GetClusterStatus(s.ctx)
	if err != nil {
		return err
	}

	if status.AuditExport == nil || status.AuditExport.PublicKey == "" {
		return model.Errorf(model.NotFound, "the cluster does not export audit records: set audit-url on all nodes")
	}

	_, err = fmt.Fprint(s.out.W, status.AuditExport.PublicKey)
	return err
}

func auditVerifyCommand() command {
	return command{
		use:    "verify DIR",
		short:  "Check that exported audit records are complete and unchanged",
		access: offline,
		run:    verifyAudit,
		flags: func(f *pflag.FlagSet) {
			f.String("key", "", "`FILE` with the public key that muster audit key prints")
			f.String("since", "", "allow batches before this `TIME` to be missing, such as 2026-01-31 or 90d")
			f.String("until", "", "fail unless the batches reach this `TIME`, such as 2026-01-31 or 2h")
		},
		long: `Check the batches of audit records in a directory, such as a copy of the bucket in the server's audit-url.
It needs no running cluster. It fails if a record was edited, removed, reordered or truncated.

The files alone cannot show that the newest batches were removed. The cluster sends a batch every hour, so pass
--until 2h to check a fresh copy.`,
		example: "  aws s3 sync s3://audit/muster records\n  muster audit verify records --key audit.pem --until 2h",
	}
}

func verifyAudit(s *session) error {
	keyFile := s.text("key")
	if keyFile == "" {
		return usagef("the public key is missing: save the output of muster audit key to a file, and pass it with --key")
	}

	var period auditexport.Period
	var err error
	if period.Since, err = parseTime(s.text("since"), time.Now()); err != nil {
		return err
	}

	if period.Until, err = parseTime(s.text("until"), time.Now()); err != nil {
		return err
	}

	text, err := os.ReadFile(keyFile)
	if err != nil {
		return err
	}

	key, err := auditexport.ParsePublicKey(text)
	if err != nil {
		return usagef("%s: %v", keyFile, err)
	}

	report, err := auditexport.Verify(os.DirFS(s.args[0]), key, period)
	if err != nil {
		return fmt.Errorf("read %s: %w", s.args[0], err)
	}

	return printAuditReport(s, report, period)
}

// printAuditReport prints the chains and problems in a report, and returns an error if there are problems.
func printAuditReport(s *session, report auditexport.Report, period auditexport.Period) error {
	err := printStructs(s, report.Chains,
		output.Columns("CHAIN", "chain", "BATCHES", "batches", "RECORDS", "records", "FROM", "start", "TO", "end"))
	if err != nil {
		return err
	}

	for _, problem := range report.Problems[:min(len(report.Problems), maxPrintedProblems)] {
		s.note("%s", output.OneLine(problem))
	}

	if n := len(report.Problems); n > 0 {
		return fmt.Errorf("the audit records are not intact: found %s", model.Quantity(n, "problem"))
	}

	s.note("The records are intact up to %s.", report.Chains[len(report.Chains)-1].Last)
	if period.Until.IsZero() {
		s.note("Pass --until to also check that no later batches were removed.")
	}

	return nil
}
