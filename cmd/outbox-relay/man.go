package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func (a *cli) manCommand() *cobra.Command {
	return &cobra.Command{
		Use: "man", Short: "Print the manual page", Args: noArgs,
		Long: `Print the help of all commands as one manual page, in roff format.

It reads no configuration and connects to no server.

Exit codes: 0 success, 64 usage error.`,
		Example: "  outbox-relay man | man -l -",
		RunE: func(c *cobra.Command, _ []string) error {
			_, err := io.WriteString(a.out, manPage(c.Root()))
			return err
		},
	}
}

const manFooter = `.SH ENVIRONMENT
.TP
.B OUTBOX_RELAY__CONFIG_FILE
The configuration file to use if \-\-config is not given.
.TP
.B MYSQL_PASSWORD
The password for the server in \-\-mysql, unless another setting provides one.
.TP
.BI OUTBOX_RELAY__ SECTION__KEY
Overrides one setting of the file, as in OUTBOX_RELAY__LOG__LEVEL=debug.
.SH FILES
.TP
.I ./outbox\-relay.yaml, /etc/outbox\-relay/outbox\-relay.yaml
The default configuration is the first of these that exists. "outbox\-relay config example" explains every setting.
`

// manPage renders the help of all commands as one page.
func manPage(root *cobra.Command) string {
	var b strings.Builder
	v, _ := buildVersion()
	fmt.Fprintf(&b, ".TH OUTBOX-RELAY 1 \"\" \"%s\"\n.nh\n.ad l\n", roff(v))
	fmt.Fprintf(&b, ".SH NAME\noutbox-relay \\- %s\n", roff(root.Short))
	b.WriteString(".SH SYNOPSIS\n.B outbox\\-relay\n.I command\n[flags]\n")
	about, _, _ := strings.Cut(root.Long, "\n\n")
	fmt.Fprintf(&b, ".SH DESCRIPTION\n%s\n.PP\n.nf\n%s\n.fi\n.SH OPTIONS\n", roff(about), roff(firstSteps))
	root.InitDefaultVersionFlag()
	manFlags(&b, root)
	b.WriteString(".SH COMMANDS\n")
	each(root, func(c *cobra.Command) {
		if c.HasSubCommands() || !c.IsAvailableCommand() {
			return
		}
		fmt.Fprintf(&b, ".SS %s\n%s\n", roff(c.UseLine()), roff(cmp.Or(c.Long, c.Short)))
		manFlags(&b, c)
		if c.Example != "" {
			fmt.Fprintf(&b, ".PP\nExamples:\n.nf\n%s\n.fi\n", roff(c.Example))
		}
	})
	return b.String() + manFooter
}

func manFlags(w io.Writer, c *cobra.Command) {
	makeSwitchesPlain(c)
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		// pflag knows how to print the shorthand, the type and the default.
		var one pflag.FlagSet
		one.AddFlag(f)
		name, usage, _ := strings.Cut(strings.TrimSpace(one.FlagUsages()), "  ")
		fmt.Fprintf(w, ".TP\n.B %s\n%s\n", roff(name), roff(strings.Join(strings.Fields(usage), " ")))
	})
}

// roff escapes text so that commands can be copied from the page and no line becomes a request.
func roff(text string) string {
	return strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, `"`, `\(dq`, "~", `\(ti`, ".", `\&.`).
		Replace(strings.TrimRight(text, "\n"))
}
