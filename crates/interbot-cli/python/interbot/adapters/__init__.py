"""The plugins for Limnoria and Sopel, which those load through entry points. Not a public API."""
