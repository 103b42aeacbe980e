"""Write a support archive: `sources` lists its contents, and `archive` redacts them."""
