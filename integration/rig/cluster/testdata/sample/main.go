// Sample is a program for the tests of cluster.Build.
package main

func main() { print("original") }
