"""The web UI of `raycons dashboard`: an aiohttp server that is an ordinary client of a cluster.

The files are in reading order. Those up to `pages` do no I/O.

    documents   the data of each view, which is also its JSON
    values      displays stored bytes, without loading classes
    attention   finds the problems that need attention
    history     keeps time series and elections in memory
    parameters  the parameters of a URL, and links
    outgoing    masks the secrets in all that is sent
    access      which requests are allowed: token, host and origin
    charts      plots the time series of `history`
    pages       renders a document with `templates/`; `static/` has the CSS and the script
    cache       lets all open pages share each query
    connection  the cluster's handle and health; reconnects after a stop
    sampling    reads the progress of batches, within a budget
    listings    reads the views that are a single page of rows
    failures    reads a job's failed units or rows
    batch_views reads the views of one batch
    views       reads the other views, and sets their timeouts
    actions     what the buttons do
    server      the routes and the response headers
    demo        the workload of `raycons demo --dashboard`
"""
