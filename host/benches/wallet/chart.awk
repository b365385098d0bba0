# Draws the rows of wallet.sh as bars: setup, system, uniform rate, contended rate, with tabs between.
BEGIN { FS = "\t" }
{
    setup[NR] = $1; name[NR] = $2; rate[NR, 0] = $3; rate[NR, 1] = $4
    for (column = 0; column < 2; column++) if (rate[NR, column] > most) most = rate[NR, column]
    if ($1 != setup[NR - 1]) groups++
}
END {
    printf "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 760 %d\"", 40 + 26 * groups + 22 * NR
    print " font-family=\"sans-serif\" font-size=\"13\" role=\"img\">"
    print "<title>Durable deposits per second</title><rect width=\"100%\" height=\"100%\" fill=\"white\"/>"
    print "<text x=\"170\" y=\"20\">1000 wallets, deposits per second</text>"
    print "<text x=\"470\" y=\"20\">One wallet</text>"
    y = 22
    for (row = 1; row <= NR; row++) {
        is_first = setup[row] != setup[row - 1]
        if (is_first) printf "<text x=\"10\" y=\"%d\" font-weight=\"bold\">%s</text>\n", y += 26, setup[row]
        printf "<text x=\"20\" y=\"%d\">%s</text>\n", y += 22, name[row]
        for (column = 0; column < 2; column++) {
            x = 170 + 300 * column; width = 230 * rate[row, column] / most
            printf "<rect x=\"%d\" y=\"%d\" width=\"%.1f\" height=\"15\" fill=\"%s\"/>", x, y - 12, width, is_first ? "#2563eb" : "#9ca3af"
            printf "<text x=\"%.1f\" y=\"%d\">%d</text>\n", x + width + 6, y, rate[row, column]
        }
    }
    print "</svg>"
}
