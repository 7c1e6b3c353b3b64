package cli

import "fmt"

func versionCommand() command {
	return command{
		use:     "version",
		short:   "Print the version of this program",
		example: "  muster version",
		access:  offline,
		run: func(s *session) error {
			version := s.cmd.Root().Version
			if s.out.IsDocument() {
				return s.out.PrintValue(map[string]string{"version": version})
			}

			_, err := fmt.Fprintln(s.out.W, "muster", version)
			return err
		},
	}
}
