"""The web page of `raycons dashboard`: an ordinary client of a cluster, with a server of aiohttp.

The files in reading order; those up to `pages` are pure.

    documents   what each view shows, which is also its JSON
    values      stored bytes as text, without loading a class and without passwords
    attention   what needs attention
    history     figures over time, and elections
    parameters  the parameters of a URL
    access      which requests are allowed: token, host and origin
    formatting  numbers, durations and links, for the templates
    charts      figures over time as the report's plots
    pages       a document as HTML, by `templates/`; `static/` has the style and the script
    cache       lets all open pages share each reading
    connection  the handle on the cluster, which is replaced after a stop; the cluster's health
    sampling    reads the progress of batches, within a budget
    listings    reads the views that are one page of rows
    units       a unit as text
    failures    reads the failures of a batch, or those of a job over files from its output
    batch_views reads the views of one batch
    views       reads the other views, and chooses how long a page waits
    actions     what the buttons do
    server      the routes, and the headers of each answer
    demo        the work of `raycons demo --dashboard`
"""
