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
			if s.whole() {
				return s.printValue(map[string]string{"version": version})
			}

			_, err := fmt.Fprintln(s.w, "muster", version)
			return err
		},
	}
}
