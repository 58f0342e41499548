package main

import "regexp"

// remedyStart matches a clause that tells the operator what to do.
var remedyStart = regexp.MustCompile(`^; (?:to|run|set|add|raise|lower|grant|create|correct|remove|use|give|make|` +
	`name|stop|restart|enable|check|see|free|commit|GRANT|ALTER|SET|UPDATE) `)

// printWarning prints a warning, with its remedy under the label fix.
func printWarning(line lineFunc, warning string) {
	for _, end := range clauseEnds(warning) {
		if remedyStart.MatchString(warning[end-1:]) {
			printMessage(line, "warning", warning[:end-1])
			printMessage(line, "  fix", warning[end+1:])
			return
		}
	}
	printMessage(line, "warning", warning)
}
